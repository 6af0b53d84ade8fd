#!/usr/bin/env bash
# check-host.sh GROUP...: says before the build what the tests of these groups of tests/needs.txt will lack. Fails for
# what would make them fail: in CI any missing need, and anywhere a place where they cannot work.
# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

# The nodes of `nested` take most: each unpacks an image of the binary.
case " $* " in *" test-all "*) least_gib=10 ;; *) least_gib=2 ;; esac
scratch="${TMPDIR:-/tmp}"
free="$(df -Pk "$scratch" | awk 'NR == 2 { print int($4 / 1048576) }')"
[ "$free" -ge "$least_gib" ] ||
    die "the tests need $least_gib GiB in $scratch, which has $free; set TMPDIR, or make room (make prune)"
for place in "TMPDIR=$scratch" "SKIFF_BUILD_DIR=$BUILD"; do
    case "$(realpath -m -- "${place#*=}")/" in
    /mnt/* | /var/lib/* | /var/log/* | /run/*)
        die "the tests' hosts mount over /mnt, /run, /var/lib and /var/log, and so hide ${place#*=}; set ${place%%=*}"
        ;;
    esac
done

missing="$("$ROOT/scripts/as-root.sh" "$ROOT/scripts/need.sh" --check "$@")"
[ -n "$missing" ] || exit 0
[ -z "${CI:-}" ] || die "in CI no test is skipped, and this host lacks:"$'\n'"$missing"
say "tests that need any of these will be skipped:"
printf '    %s\n' "${missing//$'\n'/$'\n'    }" >&2
