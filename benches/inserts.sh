#!/usr/bin/env bash
# What a database takes by itself: single rows, each committed durably, into a copy of kine's table with its indexes.
#
#   benches/inserts.sh sqlite FILE
#   benches/inserts.sh postgres URL
#   benches/inserts.sh mysql DATABASE [flags of the client mariadb]
#
# The database is one that `skiff kine` or kine has made its table in. That table stays as it is.
set -euo pipefail
usage="usage: benches/inserts.sh sqlite FILE | postgres URL | mysql DATABASE [FLAGS]"
kind="${1:?$usage}" database="${2:?$usage}"
shift 2
rows=10000
value="$(head -c 192 /dev/urandom | base64 -w 0)"

insert() { # insert TABLE NAME: the row of an update, with 256 bytes before and after
    echo "INSERT INTO $1 (name, created, deleted, create_revision, prev_revision, lease, value, old_value)" \
        "VALUES ($2, 0, 0, 1, 1, 0, '$value', '$value')"
}
tell() { # tell CONNECTIONS: reads the seconds that all rows took
    awk -v rows=$rows -v by="$1" '{ printf "%3d connections: %6.0f rows a second\n", by, rows / $1 }'
}

case "$kind" in
    sqlite)
        copy="$(mktemp "$database.XXXXXX")"
        trap 'rm -f "$copy"*' EXIT
        sqlite3 "$database" '.schema --nosys kine' | sqlite3 "$copy"
        row="$(insert kine 'hex(randomblob(16))');"
        for _ in $(seq $rows); do echo "$row"; done >"$copy.sql"
        TIMEFORMAT=%R
        { time sqlite3 -cmd 'PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL' "$copy" <"$copy.sql" >/dev/null; } 2>&1 | tell 1
        ;;
    postgres)
        psql -q "$database" -c 'CREATE TABLE inserts (LIKE kine INCLUDING INDEXES);
            ALTER TABLE inserts ALTER id ADD GENERATED ALWAYS AS IDENTITY'
        trap 'psql -q "$database" -c "DROP TABLE inserts"' EXIT
        for by in 1 50; do
            insert inserts 'md5(random()::text)' | pgbench -n -M prepared -c $by -t $((rows / by)) -f - "$database" |
                awk -v rows=$rows '/^tps/ { print rows / $3 }' | tell $by
        done
        ;;
    mysql)
        mariadb "$@" "$database" -e 'CREATE TABLE inserts LIKE kine'
        trap 'mariadb "$@" "$database" -e "DROP TABLE inserts"' EXIT
        for by in 1 50; do
            mariadb-slap "$@" --create-schema="$database" --no-drop --concurrency=$by --number-of-queries=$rows \
                --query="$(insert inserts 'reverse(uuid())')" | awk '/Average number of seconds/ { print $(NF - 1) }' | tell $by
        done
        ;;
    *)
        echo "$usage" >&2
        exit 2
        ;;
esac
