#!/bin/sh
# The entrypoint of the image for system-upgrade-controller; it lies in an unpacked release. K3s: k3s-io/k3s-upgrade.
#
#   upgrade.sh [upgrade]       installs the release on the host at /host, and restarts its services
#   upgrade.sh prepare PLAN    waits until the servers' Plan is done
set -eu

RELEASE=$(dirname "$0")
HOST=/host
HOST_PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# Where the host sees the release while it is installed. A job that is killed leaves it to the next.
COPY=/var/lib/.skiff-upgrade
UNIT_DIR=${INSTALL_SKIFF_SYSTEMD_DIR:-/etc/systemd/system}
RESTART_SECONDS=300

say() { printf 'skiff-upgrade: %s\n' "$*"; }
die() {
    say "$*" >&2
    exit 1
}

# Without the pod's variables: install.sh would add any SKIFF_* among them to the host's settings.
on_host() { env -i /bin/chroot $HOST /usr/bin/env PATH=$HOST_PATH SYSTEMD_IGNORE_CHROOT=1 "$@"; }
version_of() { "$@" --version | sed -n 's/^Skiff Version: //p'; }

# Whether the first version precedes the second. They are vMAJOR.MINOR.PATCH+skiffN.
is_older() {
    awk -v a="${1#v}" -v b="${2#v}" 'BEGIN {
        split(a, one, /[^0-9]+/); split(b, other, /[^0-9]+/)
        for (i = 1; i <= 4; i++) if (one[i] + 0 != other[i] + 0) exit (one[i] + 0 > other[i] + 0)
        exit 1
    }'
}

# The process of a service; 0 while it has none.
pid_of() { # pid_of <unit>
    case $1 in
        *.service) on_host systemctl show --property MainPID "${1##*/}" | sed 's/^MainPID=//' ;;
        *) cat "$HOST/run/openrc/options/${1##*/}/child_pid" 2>/dev/null || echo 0 ;;
    esac
}
is_current() { cmp -s "/proc/$(pid_of "$1")/exe" "$RELEASE/bin/skiff"; }
containerd_answers() { on_host "$binary" ctr version >/dev/null 2>&1; }

wait_until() { # wait_until <failure> <command>...
    failure=$1 deadline=$(($(date +%s) + RESTART_SECONDS))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt $deadline ] || die "$failure after $RESTART_SECONDS s"
        sleep 1
    done
}

# Goes by the running binary, so that it also completes a job that was interrupted after the install.
restart() { # restart <unit>
    name=${1##*/} pid=$(pid_of "$1")
    [ "$pid" != 0 ] || { say "$name is stopped, and stays so" && return; }
    [ -d "/proc/${pid:-none}" ] || die "cannot find the process of $name; the pod must be privileged and have hostPID"
    if ! is_current "$1"; then
        say "restarting $name"
        case $1 in
            *.service) on_host systemctl restart "$name" || die "$name failed to start; see journalctl -u $name" ;;
            # Its supervisor starts it again. rc-service would start it within this pod.
            *) kill "$pid" ;;
        esac
    fi
    wait_until "$name does not run the new binary" is_current "$1"
    say "$name runs $VERSION"
}

upgrade() {
    [ -d $HOST/etc ] || die "the host's root is not mounted at $HOST"
    units=$(grep -ls '^# Written by install.sh of skiff' "$HOST$UNIT_DIR"/skiff*.service $HOST/etc/init.d/skiff* || true)
    # Without a service, install.sh would start a new cluster.
    [ -n "$units" ] || die "install.sh has written no service in $UNIT_DIR or /etc/init.d; a package is upgraded with apt"
    for unit in $units; do
        binary=$(sed -n 's/^ExecStart=\([^ ]*\) .*/\1/p; s/^command=//p' "$unit")
        installed=$(version_of on_host "$binary")
        [ -n "$installed" ] || die "cannot read the version of $binary"
        ! is_older "$VERSION" "$installed" || die "refusing to downgrade from $installed to $VERSION"
    done
    trap 'rm -rf "$HOST$COPY"' EXIT
    trap 'exit 130' INT TERM
    rm -rf "$HOST$COPY"
    cp -r "$RELEASE" "$HOST$COPY" || die "failed to copy the release to $COPY"
    # An install without the release's runtime keeps the host's.
    skips_runtime=true
    ! on_host test -d "${binary%/*/*}/lib/skiff/lib" || skips_runtime=false
    on_host INSTALL_SKIFF_SYSTEMD_DIR="$UNIT_DIR" INSTALL_SKIFF_SKIP_RUNTIME=$skips_runtime INSTALL_SKIFF_SYMLINK=skip \
        INSTALL_SKIFF_SKIP_ENABLE=true sh $COPY/install.sh
    runs_containerd=true
    containerd_answers || runs_containerd=false
    for unit in $units; do restart "$unit"; done
    # containerd loses the exit code of a container that ends while it is down, which would fail this pod.
    ! $runs_containerd || wait_until "containerd does not answer" containerd_answers
}

# --request-timeout would make kubectl ignore the pod's credentials.
get() { timeout 60 kubectl get "$@"; }

servers_are_done() { # servers_are_done <plan>
    applying=$(get plans.upgrade.cattle.io "$1" -o 'jsonpath={.status.applying[*]}') || return 1
    [ -z "$applying" ] || { say "waiting for Plan $1 on $applying" && return 1; }
    versions=$(get nodes -l node-role.kubernetes.io/control-plane -o 'jsonpath={.items[*].status.nodeInfo.kubeletVersion}') ||
        return 1
    [ -n "$versions" ] || { say "waiting: no server has a Node" && return 1; }
    for version in $versions; do
        ! is_older "$version" "$VERSION" || { say "waiting for a server that runs $version" && return 1; }
    done
}

VERSION=$(version_of "$RELEASE/bin/skiff")
[ -n "$VERSION" ] || die "this image's skiff does not run on $(uname -m)"
case "$# ${1:-}" in
    '0 ' | '1 upgrade') upgrade ;;
    '2 prepare') until servers_are_done "$2"; do sleep 5; done ;;
    *) die "expected no argument, upgrade, or prepare PLAN" ;;
esac
