#!/usr/bin/env bash
# Meets the needs of tests/needs.txt. Programs are linked or unpacked into <build directory>/tools/NAME, beside the
# system and not into it, so root is not needed.
#
#   need.sh NAME [PROGRAM]       prints the directory of links to its programs, or the path of one. If it cannot be
#                                met, prints what to do, and exits with 1
#   need.sh --fetch GROUP...     meets all needs of these groups that can be met
#   need.sh --check GROUP...     lists those that no download will meet, each with its remedy
#   need.sh --packages GROUP...  lists the Debian packages that they lack
# shellcheck source=scripts/common.sh
. "$(dirname "$0")/common.sh"

TABLE="$ROOT/tests/needs.txt"
TOOLS="$BUILD/tools"
# The exit code of a wrong call, which no test takes for a missing need.
USAGE=2
export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"
cd "$ROOT"
[ -z "${SKIFF_MYSQL_SUITE:-}" ] || say "ignoring SKIFF_MYSQL_SUITE: MySQL comes from PATH or conda-forge"

# rows NAME [PATTERN]: the rows of a need whose kind matches.
rows() {
    awk -v name="$1" -v kind="^(${2:-.*})\$" '
        /^[^ ]/ { inside = $1 == name; next }
        inside && NF && $1 ~ kind { $1 = $1; print }' "$TABLE"
}

# values NAME KIND: those rows without their kind.
values() { rows "$1" "$2" | cut -d' ' -f2-; }

# The needs of some groups.
members() {
    awk -v groups=" $* " '
        /^\[/ { chosen = index(groups, " " substr($1, 2, length($1) - 2) " ") }
        /^[a-z]/ && chosen { print $1 }' "$TABLE"
}

with_parts() {
    local name
    for name in "$@"; do
        # shellcheck disable=SC2046 # a list of names
        with_parts $(values "$name" needs)
        echo "$name"
    done
}

# The needs of some groups, each after all that it needs.
closure() {
    # shellcheck disable=SC2046 # a list of names
    with_parts $(members "$@") | awk '!seen[$0]++'
}

# Its sources, after the suite that the user has chosen for it.
sources() {
    local suite=
    case $1 in
    containerd | cni) suite="${SKIFF_RUNTIME_SUITE:-}" ;;
    etcd | kubectl) suite="${SKIFF_ORACLE_SUITE:-}" ;;
    esac
    [ -z "$suite" ] || values "$1" debian | awk -v suite="$suite" 'NR == 1 { $1 = "debian any"; $2 = suite; print }'
    rows "$1" 'path|file|conda|debian|pypi'
}

# runs NAME PROGRAM VERSION: whether the program runs here, and has such a version.
runs() {
    local arguments text
    read -ra arguments <<<"$(values "$1" version)"
    text="$(timeout 60 "$2" "${arguments[@]:---version}" 2>&1 </dev/null)" || return 1
    # Cloud SDKs install a dispatcher under kubectl's name.
    [[ $text != *dispatcher* ]] || return 1
    [ "$3" != any ] || return 0
    [[ $text =~ ([0-9]+\.[0-9]+(\.[0-9]+)?) ]] || return 1
    case $3 in
    *+) printf '%s\n' "${3%+}" "${BASH_REMATCH[1]}" | sort -CV ;;
    *) [[ ${BASH_REMATCH[1]}. == "$3".* ]] ;;
    esac
}

# locate NAME VERSION DIRECTORY...: prints its programs. Without a VERSION the first of each name serves, and is not
# run; with one, all are from one directory.
locate() {
    local name="$1" version="$2" programs program directory
    shift 2
    read -ra programs <<<"$(values "$name" programs)"
    if [ -z "$version" ]; then
        local IFS=:
        for program in "${programs[@]}"; do PATH="$*" type -P "$program" || return 1; done
        return
    fi
    for directory in "$@"; do
        for program in "${programs[@]}"; do [ -x "$directory/$program" ] || continue 2; done
        if runs "$name" "$directory/${programs[0]}" "$version"; then
            printf '%s\n' "${programs[@]/#/$directory/}"
            return
        fi
    done
    return 1
}

# Each from_KIND NAME WORD... prints the programs of that source.
from_path() {
    local name="$1" version="$2" listed pattern directory directories=()
    IFS=: read -ra listed <<<"$PATH"
    for pattern in "${@:3}"; do
        mapfile -t -O "${#listed[@]}" listed < <(compgen -G "$pattern" | sort -rV)
    done
    for directory in "${listed[@]}"; do
        # What is in the build directory is ours, and may be about to be replaced.
        [[ $directory != /* || $directory == "$BUILD"/* ]] || directories+=("$directory")
    done
    # iproute2 has a `bridge` too, so the CNI plugins are taken only together.
    [ "$version" != any ] || [ "$name" = cni ] || version=
    locate "$name" "$version" "${directories[@]}"
}

from_file() {
    local pattern
    for pattern in "${@:2}"; do compgen -G "$pattern" | head -n 1 | grep . && return; done
    return 1
}

from_conda() {
    say "installing ${*:2} from conda-forge"
    sh tests/conda.sh "tools/$1/conda" "${@:2}" && locate "$1" any "$TOOLS/$1/conda/bin"
}

from_pypi() {
    local venv="$TOOLS/$1/venv"
    say "installing ${*:2} from PyPI"
    python3 -m venv --clear "$venv" >&2 &&
        "$venv/bin/python" -m pip -q --disable-pip-version-check install "${@:2}" >&2 &&
        locate "$1" any "$venv/bin"
}

from_debian() {
    local name="$1" version="$2" suite work source unpacked="$TOOLS/$1/debian"
    # shellcheck source=tests/debian.sh
    . tests/debian.sh
    for suite in ${3//,/ }; do
        [ "$suite" != own ] || suite="$(own_suite)" || continue
        work="$TOOLS/apt-$suite"
        mkdir -p "$work" "$TOOLS/$name"
        # Reading a suite takes longer than most downloads.
        if [ -n "$(find "$work" -maxdepth 1 -name read -mmin -60)" ]; then
            # shellcheck disable=SC2034 # for tests/debian.sh
            source="$(source_line "$suite")"
        else
            { read_suite "$suite" && touch "$work/read"; } || continue
        fi
        say "unpacking ${*:4} from $suite"
        unpack_from_read_suite "${@:4}" || continue
        rm -rf "$unpacked" "$work/deb"
        mv "$work/unpacked" "$unpacked"
        locate "$name" "$version" "$unpacked"/usr/{bin,sbin,lib/cni,libexec/cni} && return
    done
    return 1
}

# Whether its programs are linked in its directory, from today's sources.
is_linked() {
    local program
    [ "$(cat "$TOOLS/$1/sources" 2>/dev/null)" = "$(sources "$1")" ] || return 1
    for program in $(values "$1" programs); do [ -e "$TOOLS/$1/bin/$program" ] || return 1; done
}

link_programs() (
    local name="$1" words found program
    # Tests that come later in a run do not wait for the same download again.
    local failed="${SKIFF_TEST_RUN:-/nonexistent}/absent.$name"
    mkdir -p "$TOOLS"
    # One at a time: several tests may ask at once.
    exec 8>"$TOOLS/lock"
    flock -w 900 8 || die "another run has held $TOOLS/lock for 15 minutes"
    ! is_linked "$name" || return 0
    [ ! -e "$failed" ] || return 1
    rm -rf "${TOOLS:?}/$name"
    while read -ra words; do
        found="$("from_${words[0]}" "$name" "${words[@]:1}" </dev/null 8>&-)" || continue
        mkdir -p "$TOOLS/$name/bin"
        while read -r program; do ln -s "$program" "$TOOLS/$name/bin/" || return 1; done <<<"$found"
        sources "$name" >"$TOOLS/$name/sources"
        return
    done < <(sources "$name")
    [ -z "${SKIFF_TEST_RUN:-}" ] || touch "$failed"
    return 1
)

# passes NAME KINDS: whether its probes succeed.
passes() {
    local command
    while read -r command; do bash -c "$command" >/dev/null 2>&1 </dev/null || return 1; done < <(values "$1" "$2")
}

# Whether it is met, or may be by a download; what it needs in turn is not looked at.
may_be_met() {
    local words
    passes "$1" probe || return 1
    [ -n "$(rows "$1" programs)" ] && [ -z "$(rows "$1" 'conda|debian|pypi')" ] || return 0
    while read -ra words; do "from_${words[0]}" "$1" "${words[@]:1}" >/dev/null && return; done < <(sources "$1")
    return 1
}

remedy() {
    local packages version
    packages="$(values "$1" package)"
    version="$(values "$1" path | awk '$1 != "any" { last = " (version " $1 ")" } END { print last }')"
    if [ -n "$(rows "$1" remedy)" ]; then
        echo "$1: $(values "$1" remedy)"
    elif [ -n "$packages" ]; then
        echo "$1: install $packages, as Debian names it"
    elif [ -n "$(rows "$1" path)" ]; then
        echo "$1: its download failed; see scripts/need.sh $1, or put $(values "$1" programs)$version on PATH"
    else
        echo "$1: its download failed; see scripts/need.sh $1"
    fi
}

# Prints the remedy of the first thing that is missing.
meet() {
    local other
    for other in $(values "$1" needs); do meet "$other" || return 1; done
    { [ -z "$(rows "$1" programs)" ] || is_linked "$1" || link_programs "$1"; } && passes "$1" 'probe|setup' && return
    remedy "$1"
    return 1
}

case "${1:-}" in
--fetch) for name in $(members "${@:2}"); do meet "$name" >/dev/null || true; done ;;
--check)
    declare -A lacking
    for name in $(closure "${@:2}"); do
        # The remedy of a part says more: without root, cgroups are not writable either.
        for part in $(values "$name" needs); do lacking[$name]+="${lacking[$part]:-}"; done
        [ -n "${lacking[$name]:-}" ] || may_be_met "$name" || { lacking[$name]=1 && remedy "$name"; }
    done
    ;;
--packages)
    for name in $(closure "${@:2}"); do
        [ -z "$(rows "$name" package)" ] || may_be_met "$name" || values "$name" package | tr ' ' '\n'
    done
    ;;
*)
    if [ -z "$(rows "${1:-}")" ]; then
        echo "error: '${1:-}' is not a need of tests/needs.txt" >&2
        exit "$USAGE"
    fi
    if ! missing="$(meet "$1")"; then
        # Also for a person whose script has taken the output for a path.
        [ $# = 1 ] || echo "error: needs $missing" >&2
        echo "$missing"
        exit 1
    fi
    if [ $# = 1 ]; then echo "$TOOLS/$1/bin"; else readlink "$TOOLS/$1/bin/$2"; fi
    ;;
esac
