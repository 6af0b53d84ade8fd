#!/usr/bin/env bash
# Starts the binary that `make run` has built: run.sh [server|etcd] [flag...]
#
# Without a command, the first of these rules that applies decides:
#   1. a flag that only `skiff server` knows: a server
#   2. a flag that only `skiff etcd` knows: a member
#   3. the data folder holds a server or a member: that one
#   4. any other flag (--data-dir, --config-file), or an ETCD_* variable of a flag: a member
#   5. a server
. "$(dirname "$0")/common.sh"

skiff="${CARGO_TARGET_DIR:-$BUILD/target}/quick/skiff"
runtime="$BUILD/runtime/bin"
member_data="$BUILD/run/default.etcd"

# Every spelling of the flags of command $1, one a line.
flags_of() {
    "$skiff" "$1" --help | grep -oE '^  --[a-z0-9-]+|\(also --[^)]*\)' | grep -oE -- '--[a-z0-9-]+' | cut -c3-
}

# The command whose data folder $1 is, if any.
owner_of() {
    if [ -d "$1/member" ]; then echo etcd; elif [ -d "$1/server" ]; then echo server; fi
}

# Sets `names` to the flags among the arguments, and `data` to the folder that they name.
read_arguments() {
    local name
    while [ $# -gt 0 ]; do
        if [[ $1 =~ ^--?([^=]+)(=(.*))?$ ]]; then
            name="${BASH_REMATCH[1]}"
            names+=("$name")
            if [ "$name" = data-dir ] || [ "$name" = d ]; then data="${BASH_REMATCH[3]:-${2:-}}"; fi
        fi
        shift
    done
}

choose() {
    local server etcd name variable owner only_etcd=
    server="$(flags_of server)"
    etcd="$(flags_of etcd)"
    for name in "${names[@]}"; do
        if ! grep -qxF -- "$name" <<<"$etcd"; then
            if grep -qxF -- "$name" <<<"$server"; then echo server && return; fi
        elif ! grep -qxF -- "$name" <<<"$server"; then
            only_etcd=1
        fi
    done
    if [ -n "$only_etcd" ]; then echo etcd && return; fi
    owner="${data:+$(owner_of "$data")}"
    if [ -n "$owner" ]; then echo "$owner" && return; fi
    if [ ${#names[@]} -gt 0 ]; then echo etcd && return; fi
    for name in $etcd; do
        variable="ETCD_${name//-/_}"
        variable="${variable^^}"
        if [ -n "${!variable:-}" ]; then echo etcd && return; fi
    done
    echo server
}

introduce_member() {
    cat >&2 <<TEXT
==> skiff etcd: data in $data (another place: make etcd SKIFF_DATA_DIR=...)
==> when the log says "ready to serve client requests", try in another shell:

    export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=http://127.0.0.1:2379
    etcdctl put greeting hello
    etcdctl get greeting
    etcdctl watch greeting            # shows the next put; Ctrl-C stops it
    etcdctl endpoint status -w table
    curl http://127.0.0.1:2379/health

==> Ctrl-C stops the member; the data is kept.
TEXT
}

# The control plane serves without any of this, and says itself what its node lacks.
prepare_node() {
    if [ "$(id -u)" = 0 ]; then
        "$ROOT/scripts/deps.sh" node || say "continuing without those packages"
    fi
    "$ROOT/scripts/runtime.sh" || say "continuing with an incomplete container runtime"
    export PATH="$runtime:$PATH"
}

introduce_server() {
    local folder setup kubectl=kubectl
    folder="$(realpath -m -- "$data")"
    setup="KUBECONFIG=$(printf %q "$folder/server/cred/admin.kubeconfig")"
    if [ -x "$runtime/kubectl" ]; then
        setup+=" PATH=$(printf %q "$runtime"):\"\$PATH\""
    elif ! command -v kubectl >/dev/null 2>&1; then
        # It says how to get the program.
        kubectl="$(printf %q "$skiff") kubectl"
    fi
    if [ -d "$member_data/member" ]; then say "to start the etcd member in $member_data, run: make etcd"; fi
    cat >&2 <<TEXT
==> skiff server: data in $data (another place: make run SKIFF_DATA_DIR=...)
==> when the log says "ready", try in another shell:

    export $setup
    $kubectl create deployment web --image=nginx && $kubectl rollout status deployment/web
    $kubectl logs deployment/web
    $kubectl exec -it deployment/web -- sh

==> Ctrl-C stops the server; the data is kept, and containers keep running.
TEXT
}

[ -x "$skiff" ] || die "$skiff is not built: use make run to build it"
command=
case "${1:-}" in server | etcd) command="$1" && shift ;; esac
names=()
data="${SKIFF_DATA_DIR:-}"
read_arguments "$@"
command="${command:-$(choose)}"

if [ "$command" = etcd ]; then data="${data:-$member_data}"; else data="${data:-$BUILD/run/skiff}"; fi
owner="$(owner_of "$data")"
if [ "${owner:-$command}" != "$command" ]; then
    die "$data holds the data of skiff $owner, not of skiff $command: run make $owner, or set a different SKIFF_DATA_DIR"
fi
mkdir -p "$(dirname "$data")"
case " ${names[*]} " in
*" help "* | *" h "* | *" version "*) ;;
*) if [ "$command" = etcd ]; then introduce_member; else prepare_node && introduce_server; fi ;;
esac
exec "$skiff" "$command" --data-dir "$data" "$@"
