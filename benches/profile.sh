#!/usr/bin/env bash
# Where a server's processor time goes, by part and by function: benches/profile.sh PERF.DATA [FUNCTIONS]
#
#   perf record -a -F 3000 -o put.data -- skiff bench put --clients 100 --duration 3s
#
# Only threads with a server's names count, so the clients' binary must have another one (a link does). What the
# compiler has inlined counts for its caller.
set -euo pipefail
data="${1:?usage: benches/profile.sh PERF.DATA [FUNCTIONS]}"
perf report -i "$data" --stdio --no-children -g none -F sample,comm,sym -t '|' 2>/dev/null |
    awk -F '|' -v functions="${2:-15}" '
    function part(name) {
        if (name ~ /^\[k\]/) return "kernel"
        if (name ~ /rocksdb::|rocksdb_|LZ4|XXH|XXPH/) return "RocksDB"
        if (name ~ /_rjem|alloc$|free$|__mem|operator (new|delete)/) return "copying, comparing, allocating"
        if (name ~ /openraft/) return "openraft"
        if (name ~ /skiff/) return "skiff"
        if (name ~ /h2::|hyper|http|tonic|prost|slab::|indexmap/) return "HTTP/2, gRPC"
        if (name ~ /tokio|mio::|futures/) return "tokio, futures"
        return "other"
    }
    function table(shares, lines,    name, sort) {
        sort = "sort -rn | sed -n 1," lines "p"
        for (name in shares) printf "%5.1f %%  %s\n", 100 * shares[name] / all, substr(name, 1, 110) | sort
        close(sort)
    }
    !/^#/ && $2 ~ /^(skiff|wal-|watch-|rocksdb)/ {
        sub(/ +$/, "", $3)
        all += $1
        parts[part($3)] += $1
        symbols[$3] += $1
    }
    END { table(parts, 99); print ""; fflush(); table(symbols, functions) }'
