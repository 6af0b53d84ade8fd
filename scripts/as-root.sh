#!/usr/bin/env bash
# Runs a command as the root of a user namespace, who may make namespaces of other kinds and gains nothing on the
# machine. Where the user is root already, or user namespaces are off, the command is run as it is.
export PATH="$PATH:/usr/sbin:/sbin"
if [ "$EUID" != 0 ] && unshare --map-root-user true 2>/dev/null; then
    exec unshare --map-root-user -- "$@"
fi
exec "$@"
