#!/bin/sh
# Runs the upgrade image's entrypoint on a machine of upgrade.rs, which is its own /host. The releases are scripts
# that print a version; their ctr fails once after each restart.
set -eu
[ -f /srv/upgrade.sh ] || { echo "this runs only within the test's machine" >&2 && exit 2; }
set -x

release() { # release <version>
    mkdir -p /srv/release/bin
    cp /srv/install.sh /srv/upgrade.sh /srv/release/
    printf '#!/bin/sh\n[ "$1" != ctr ] || ! rm /srv/runtime-down || exit 1\necho "Skiff Version: %s"\n' "$1" >/srv/release/bin/skiff
    chmod 755 /srv/release/bin/skiff
    (cd /srv/release && sha256sum bin/skiff >SHA256SUMS)
}
job() { SKIFF_SERVICE_HOST=10.43.0.9 sh /srv/release/upgrade.sh "$@"; }
refused() {
    if said=$(job 2>&1); then return 1; fi
    echo "$said" | grep -q "$1"
}
runs() { grep -q "$1" /srv/process/exe && [ "$(wc -l </srv/starts)" = "$2" ]; } # runs <version> <starts>
settings() { find /etc -type f | sort | xargs sha256sum; }

ln -s / /host
mkdir -p /usr/bin /srv/process /run/openrc/options/skiff-agent
ln -s /bin/busybox /usr/bin/env
release v1.36.0+skiff9
refused 'no service'
[ ! -e /usr/local/bin/skiff ]
INSTALL_SKIFF_SKIP_RUNTIME=true INSTALL_SKIFF_SYMLINK=skip SKIFF_URL=https://server.invalid:6443 SKIFF_TOKEN=secret \
    sh /srv/release/install.sh
before=$(settings)

# The service, which SIGTERM starts again from the installed binary.
(
    start() { echo >>/srv/starts && cp /usr/local/bin/skiff /srv/process/exe; }
    trap ': >/srv/runtime-down; start' TERM
    start
    while :; do sleep 0.1 || true; done
) >/dev/null 2>&1 &
service=$!
until runs skiff9 1; do sleep 0.1; done
mount --bind /srv/process /proc/$service
echo $service >/run/openrc/options/skiff-agent/child_pid
[ ! -e /bin/systemctl ] || printf '#!/bin/sh\ncase $1 in show) echo MainPID=%s ;; restart) kill %s ;; esac\n' $service $service >/bin/systemctl

release v1.36.0+skiff10
job
runs skiff10 2
[ ! -e /srv/runtime-down ]
job upgrade
runs skiff10 2

release v1.35.9+skiff11
refused 'refusing to downgrade'
release v1.37.0+skiff1
echo >>/srv/release/bin/skiff
refused 'the release is damaged'
grep -q skiff10 /usr/local/bin/skiff

# A job that was interrupted before the restart.
release v1.37.0+skiff1
cp /srv/release/bin/skiff /usr/local/bin/skiff
job
runs v1.37.0 3
[ "$(settings)" = "$before" ]
[ ! -e /var/lib/.skiff-upgrade ]

printf '#!/bin/sh\ncat "/srv/${2%%%%.*}"\n' >/bin/kubectl
chmod 755 /bin/kubectl
waits() { # waits <nodes that the Plan applies to> <versions of the servers> <message>
    echo "$1" >/srv/plans
    echo "$2" >/srv/nodes
    : >/srv/said
    sh /srv/release/upgrade.sh prepare skiff-server >/srv/said &
    until grep -q "$3" /srv/said; do kill -0 $! && sleep 0.1 || return 1; done
    kill $!
}
waits n2 v1.37.0+skiff1 'on n2'
waits '' 'v1.37.0+skiff1 v1.36.0+skiff10' 'runs v1.36.0'
echo v1.37.0+skiff1 v1.37.1+skiff1 >/srv/nodes
job prepare skiff-server
