#!/bin/sh
# Installs skiff as a service of systemd or OpenRC. `./install.sh --help` tells how.
#
# For any POSIX shell, busybox's too. Nothing is changed before everything that was
# asked for has been checked.
set -eu

usage() {
    cat <<'TEXT'
Installs and configures skiff as a systemd or OpenRC service.

  sudo ./install.sh                                     the first server
  sudo SKIFF_URL=https://first:6443 SKIFF_TOKEN=... ./install.sh server
                                                        a server that joins it
  sudo SKIFF_URL=https://first:6443 SKIFF_TOKEN=... ./install.sh
                                                        an agent
  sudo ./install.sh server --node-ip 10.0.0.1           flags for the service
  sudo ./install.sh                                     run again to upgrade; this
                                                        keeps all settings

SKIFF_* and K3S_* variables are saved for the service in a file that only root can
read. A later run keeps the role and the saved settings that it does not give again.
To change the role, pass server or agent; the other role's service is then removed.
HTTP_PROXY, HTTPS_PROXY, NO_PROXY and CONTAINERD_* are saved along with them.
K3s's INSTALL_K3S_* variables count as those below, or are named as having no effect.

By default this installs the unpacked release that it is part of, else
skiff-<arch>.tar.gz or `skiff` next to it, else it keeps the installed binary.

INSTALL_SKIFF_ARCHIVE       the release archive to install
INSTALL_SKIFF_MIRROR        download it, and sha256sum-<arch>.txt, from below this URL
INSTALL_SKIFF_VERSION       refuse any other version; the folder below the mirror
INSTALL_SKIFF_BINARY        install this binary alone
INSTALL_SKIFF_ARTIFACT_URL  download the binary alone from this URL
INSTALL_SKIFF_SHA256        the checksum of the archive or binary; by default read
                            from sha256sum-<arch>.txt or <URL>.sha256
INSTALL_SKIFF_SKIP_DOWNLOAD true: use the installed binary
INSTALL_SKIFF_EXEC          server or agent and flags, as one string
INSTALL_SKIFF_REPLACE       true: drop the saved flags and variables
INSTALL_SKIFF_NAME          name the service skiff-<name>, not skiff or skiff-agent
INSTALL_SKIFF_TYPE          type of the systemd service (notify)
INSTALL_SKIFF_BIN_DIR       for the binary and scripts (/usr/local/bin)
INSTALL_SKIFF_BIN_DIR_READ_ONLY
                            true: write nothing there; the scripts go to /etc/skiff
INSTALL_SKIFF_SYSTEMD_DIR   for the unit and its variables (/etc/systemd/system)
INSTALL_SKIFF_SYMLINK       kubectl, ctr, crictl and etcdutl symlinks are created
                            unless the command exists; skip: create none;
                            force: always create the etcdutl symlink
INSTALL_SKIFF_RUNTIME_DIR   a directory with containerd, runc, the CNI plugins and
                            kubectl, to be copied to <bin dir>/../lib/skiff/bin;
                            anything missing is installed from system packages
INSTALL_SKIFF_SKIP_RUNTIME  true: install no container runtime and no packages
INSTALL_SKIFF_SKIP_ENABLE   true: neither enable nor start the service
INSTALL_SKIFF_SKIP_START    true: do not start it
INSTALL_SKIFF_FORCE_RESTART true: restart it even if nothing has changed
TEXT
}

KNOWN="BINARY ARTIFACT_URL SHA256 SKIP_DOWNLOAD EXEC NAME TYPE BIN_DIR BIN_DIR_READ_ONLY SYSTEMD_DIR SYMLINK
    SKIP_ENABLE SKIP_START FORCE_RESTART RUNTIME_DIR SKIP_RUNTIME ARCHIVE MIRROR VERSION REPLACE"
# Through this link the programs of a release find their libraries.
LIBRARIES_LINK=/var/lib/skiff-libraries
PACKAGE_UNIT=/usr/lib/systemd/system/skiff.service
INIT_DIR=/etc/init.d
CONFIG_DIR=/etc/skiff
LINKS="etcdutl kubectl ctr crictl"
NEWLINE='
'

say() { printf 'skiff: %s\n' "$*"; }
die() {
    printf 'skiff: %s\n' "$*" >&2
    exit 1
}

# --- what was asked for

# The names of the variables that begin so.
variables() { env | sed -n "s/^\($1[A-Za-z0-9_]*\)=.*/\1/p" | sort -u; }
# Those that configure the service.
settings() { variables SKIFF_ && variables K3S_; }
# Those that are saved for it. Many shells always have a proxy, so that alone changes no settings.
saved_variables() { settings && variables CONTAINERD_ && { variables '[HhNn]' | grep -Eix '(https?|no)_proxy' || true; }; }
value() { eval "printf '%s' \"\${$1-}\""; }
# Whether a variable INSTALL_SKIFF_<name> is true.
asked() {
    case "$(value "INSTALL_SKIFF_$1")" in
        true) return 0 ;;
        false | '') return 1 ;;
        *) die "INSTALL_SKIFF_$1 must be true or false" ;;
    esac
}

# Takes each INSTALL_K3S_<name> for INSTALL_SKIFF_<name>, unless that is set.
adopt_k3s_variables() {
    for variable in $(variables INSTALL_K3S_); do
        name=${variable#INSTALL_K3S_}
        text=$(value "$variable")
        case "$name=$text" in
            *=) continue ;;
            SKIP_DOWNLOAD=binary) text=true ;;
            SKIP_DOWNLOAD=selinux) text=false ;;
            VERSION=*+skiff*) ;;
            SKIP_DOWNLOAD=* | SKIP_ENABLE=* | SKIP_START=* | FORCE_RESTART=* | EXEC=* | NAME=* | TYPE=*) ;;
            BIN_DIR=* | BIN_DIR_READ_ONLY=* | SYSTEMD_DIR=* | SYMLINK=*) ;;
            *) say "$variable has no effect" && continue ;;
        esac
        if [ -n "$(value "INSTALL_SKIFF_$name")" ]; then
            say "$variable has no effect, since INSTALL_SKIFF_$name is set"
        else
            export "INSTALL_SKIFF_$name=$text"
        fi
    done
}

check_variables() {
    for variable in $(variables INSTALL_SKIFF_); do
        found=false
        for name in $KNOWN; do [ "$variable" != "INSTALL_SKIFF_$name" ] || found=true; done
        $found || die "unknown variable $variable; --help lists the variables"
    done
    for name in SKIP_DOWNLOAD BIN_DIR_READ_ONLY SKIP_ENABLE SKIP_START FORCE_RESTART SKIP_RUNTIME REPLACE; do
        asked "$name" || true
    done
    if [ -n "${INSTALL_SKIFF_RUNTIME_DIR:-}" ]; then
        [ -d "$INSTALL_SKIFF_RUNTIME_DIR" ] || die "INSTALL_SKIFF_RUNTIME_DIR: $INSTALL_SKIFF_RUNTIME_DIR is not a directory"
        if asked SKIP_RUNTIME || asked BIN_DIR_READ_ONLY; then
            die "INSTALL_SKIFF_RUNTIME_DIR conflicts with INSTALL_SKIFF_SKIP_RUNTIME and INSTALL_SKIFF_BIN_DIR_READ_ONLY"
        fi
    fi
    sources=
    for name in ARCHIVE MIRROR BINARY ARTIFACT_URL; do
        [ -z "$(value "INSTALL_SKIFF_$name")" ] || sources="$sources${sources:+ or }INSTALL_SKIFF_$name"
    done
    case "$sources" in *' or '*) die "set $sources, not both" ;; esac
    if [ -n "$sources" ] && { asked SKIP_DOWNLOAD || asked BIN_DIR_READ_ONLY; }; then
        die "a binary to install was specified, but INSTALL_SKIFF_SKIP_DOWNLOAD or INSTALL_SKIFF_BIN_DIR_READ_ONLY is set"
    fi
    case "${INSTALL_SKIFF_SYMLINK:-}" in
        '' | skip | force) ;;
        *) die "INSTALL_SKIFF_SYMLINK must be skip or force" ;;
    esac
    for path in "$BIN_DIR" "$UNIT_DIR"; do
        case "$path" in
            *[!A-Za-z0-9/._-]*) die "$path: the path may contain only letters, digits and /._-" ;;
            /*) ;;
            *) die "$path is not an absolute path" ;;
        esac
    done
    case "${INSTALL_SKIFF_NAME:-}${INSTALL_SKIFF_TYPE:-}" in
        *[!A-Za-z0-9_-]*) die "INSTALL_SKIFF_NAME and INSTALL_SKIFF_TYPE may contain only letters, digits, _ and -" ;;
    esac
    for variable in $(saved_variables); do
        case "$(value "$variable")" in
            *"$NEWLINE"*) die "$variable contains a newline" ;;
        esac
    done
}

# Splits a text into words as a shell does, but expands nothing; a line for each.
split() {
    case "$1" in
        *[![:space:]]*) printf '%s\n' "$1" | xargs printf '%s\n' || die "INSTALL_SKIFF_EXEC: unterminated quote" ;;
    esac
}

# Sets COMMAND (server, agent or nothing) and FLAGS, a line each.
choose_command() {
    FLAGS=$(split "${INSTALL_SKIFF_EXEC:-}")
    # The command may follow flags that a variable holds.
    case "${1:-}" in
        server | agent)
            FLAGS=$1${FLAGS:+$NEWLINE}$FLAGS
            shift
            ;;
    esac
    for word in "$@"; do
        case "$word" in
            *"$NEWLINE"*) die "an argument contains a newline" ;;
        esac
        FLAGS="$FLAGS${FLAGS:+$NEWLINE}$word"
    done
    case "$FLAGS" in
        server | agent | server"$NEWLINE"* | agent"$NEWLINE"*)
            COMMAND=${FLAGS%%"$NEWLINE"*}
            FLAGS=${FLAGS#"$COMMAND"}
            FLAGS=${FLAGS#"$NEWLINE"}
            ;;
        -* | '') COMMAND= ;;
        *) die "${FLAGS%%"$NEWLINE"*}: only server and agent can be installed as a service; flags must start with -" ;;
    esac
}

# Whether one of these settings is there: as a variable, a flag, or in the config file.
given() {
    for setting in "$@"; do
        suffix=$(printf '%s' "$setting" | tr 'a-z-' 'A-Z_')
        ! printf '%s\n' "$VARIABLES" | grep -Eq "^(SKIFF|K3S)_$suffix=\"?[^\"]" || return 0
        ! printf '%s\n' "$FLAGS" | grep -q "^--*$setting\(=.*\)\{0,1\}\$" || return 0
        ! cat "$CONFIG_DIR/config.yaml" "$CONFIG_DIR"/config.yaml.d/*.yaml 2>/dev/null | grep -q "^$setting:" || return 0
    done
    return 1
}

# check_token_file FLAG DEFAULT. A service starts in /. The file may come later, so only a relative path is a mistake.
check_token_file() {
    file=$(printf '%s\n' "$FLAGS" | sed -n "s/^--*$1=//p; /^--*$1\$/{n;p;}" | tail -n 1)
    file=${file:-${2:-/}}
    case "$file" in
        /*) ;;
        *) [ -e "/$file" ] || die "the token file $file needs an absolute path: a service does not start in this directory" ;;
    esac
}

# What the service would refuse at each start, and what would be no secret any more.
check_settings() {
    if printf '%s\n' "$FLAGS" | grep -Eq '^--?(t|token|agent-token|datastore-endpoint)(=|$)'; then
        say "service flags are visible to all users of this machine; pass secrets as environment variables, such as SKIFF_TOKEN"
    fi
    check_token_file token-file "${SKIFF_TOKEN_FILE:-${K3S_TOKEN_FILE:-}}"
    [ "$COMMAND" = agent ] || check_token_file agent-token-file "${SKIFF_AGENT_TOKEN_FILE:-${K3S_AGENT_TOKEN_FILE:-}}"
    ! given config config-file c || return 0
    if [ "$COMMAND" = agent ] && ! given server url s; then
        die "an agent needs the URL of a server: SKIFF_URL=https://server:6443"
    fi
    if given server url s && ! given token token-file t && [ ! -e /var/lib/skiff/server/token ]; then
        die "joining needs a token: SKIFF_TOKEN, or SKIFF_TOKEN_FILE; find it in /var/lib/skiff/server/token on a server"
    fi
}

# --- the services that are there

MARK='# Written by install.sh of skiff.'
INIT=systemd
command -v systemctl >/dev/null 2>&1 || INIT=openrc

unit_of() { if [ $INIT = systemd ]; then echo "$UNIT_DIR/$1.service"; else echo "$INIT_DIR/$1"; fi; }
environment_of() { if [ $INIT = systemd ]; then echo "$UNIT_DIR/$1.service.env"; else echo "$CONFIG_DIR/$1.env"; fi; }
# The names of the services that this script has written.
installed() {
    for unit in "$UNIT_DIR"/skiff*.service "$INIT_DIR"/skiff*; do
        if [ -f "$unit" ] && grep -q "^$MARK" "$unit"; then basename "$unit" .service; fi
    done
}
# What a service runs: the folder of its binary, and what follows the binary, as its unit has it.
bin_dir_of() { sed -n 's/^ExecStart=\([^ ]*\)\/skiff .*/\1/p; s/^command=\(.*\)\/skiff$/\1/p' "$(unit_of "$1")"; }
run_line_of() { sed -n 's/^ExecStart=[^ ]* //p; s/^command_args=//p' "$(unit_of "$1")"; }
role_of() { run_line_of "$1" | sed 's/^[^a-z]*//; s/[^a-z].*//'; }
is_installed() { installed | grep -qx "$1"; }
is_enabled() { if [ $INIT = systemd ]; then systemctl is-enabled --quiet "$1"; else [ -e "/etc/runlevels/default/$1" ]; fi; }

# The functions that this script shares with the uninstall script.
unit_readers() {
    cat <<'SCRIPT'
# Removes the quotes and backslashes of a shell or of systemd, and prints a line for each word.
unquote() { # unquote <characters between words>
    awk -v between="$1" '{
        word = quote = ""
        for (i = 1; i <= length($0); i++) {
            c = substr($0, i, 1)
            if (c == "\\" && quote != "\047") word = word substr($0, ++i, 1)
            else if (c == quote) quote = ""
            else if (quote == "" && (c == "\"" || c == "\047")) quote = c
            else if (quote == "" && index(between, c)) { if (word != "") print word; word = "" }
            else word = word c
        }
        if (word != "") print word
    }'
}
# The command line of a unit, a line for each word.
words_of() {
    if [ $INIT = systemd ]; then
        awk '{ if (sub(/\\$/, " ")) printf "%s", $0; else print }' "$1" | sed -n 's/%%/%/g; s/\$\$/$/g; s/^ExecStart=//p'
    else
        sed -n 's/^command_args=//p' "$1" | unquote ''
    fi | unquote ' \t'
}
SCRIPT
}
eval "$(unit_readers)"
flags_of() { words_of "$(unit_of "$1")" | awk 'found; /^(server|agent)$/ { found = 1 }'; }
variables_of() { cat "$(environment_of "$1")" 2>/dev/null || true; }

# The input and the config files that it selects, as a lower-case line for each setting.
normalized_settings() {
    input=$(cat)
    config=$(printf '%s\n' "$input" | sed -En 's/^(SKIFF|K3S)_CONFIG(_FILE)?="?([^"]*)"?$/\3/p
        s/^--?(c|config|config-file)=//p; /^--?(c|config|config-file)$/{n;p;}' | tail -n 1)
    config=${config:-$CONFIG_DIR/config.yaml}
    { awk 1 "$config" || true; awk 1 "$config".d/*.y*ml || true; printf '%s\n' "$input"; } </dev/null 2>/dev/null |
        grep -v '^ *#' | tr -d "\"'\\\\" | sed 's/: */=/' | tr ' ' '\n' | tr 'A-Z_' 'a-z-'
}
settings_of() { variables_of "$1" && flags_of "$1"; }
# Whether a server with the settings of the input runs no kubelet.
disables_agent() { normalized_settings | grep -E '^(--?|skiff-)?disable-agent(=|$)' | tail -n 1 | grep -Eq '(agent|=true|=1)$'; }
# The services of the other role that run a kubelet, unless this one, whose settings are the input, runs none.
rivals() { # rivals <name> <role>
    if disables_agent && [ "$2" = server ]; then return 0; fi
    for other in $(installed); do
        if [ "$other" = "$1" ] || [ "$(role_of "$other")" = "$2" ]; then continue; fi
        if [ "$2" = server ] || ! settings_of "$other" | disables_agent; then echo "$other"; fi
    done
}

# --- running again

# Sets SERVICE, and COMMAND if none was given: an installed service keeps its role.
choose_service() { # choose_service <the installed services that this run may mean>
    SERVICE=${INSTALL_SKIFF_NAME:+skiff-$INSTALL_SKIFF_NAME}
    if [ -z "$COMMAND" ]; then
        COMMAND=server
        [ -z "${SKIFF_URL:-}${K3S_URL:-}" ] || COMMAND=agent
        case "$1" in
            '') ;;
            *"$NEWLINE"*) die "several services are installed ($(echo "$1" | xargs)): pass server or agent, or set INSTALL_SKIFF_NAME" ;;
            *)
                SERVICE=$1 COMMAND=$(role_of "$1")
                say "$SERVICE keeps the role $COMMAND; to change that, pass server or agent"
                ;;
        esac
    fi
    if [ "$COMMAND" = server ]; then SERVICE=${SERVICE:-skiff}; else SERVICE=${SERVICE:-skiff-agent}; fi
}

# Merges a service's settings with VARIABLES and FLAGS. Prints a line for each variable and each word of the flags, and
# for the name of each saved setting that is kept or dropped. The binary's help has the flags' types and aliases.
merged_settings() { # merged_settings <service>
    {
        "$NEW" "$(role_of "$1")" --help | sed 's/^/old help /'
        "$NEW" "$COMMAND" --help | sed 's/^/new help /'
        variables_of "$1" | awk '{ print "old variable " $0 }'
        flags_of "$1" | sed 's/^/old flag /'
        printf '%s\n' "$VARIABLES" | sed 's/^/new variable /'
        printf '%s\n' "$FLAGS" | sed 's/^/new flag /'
    } | awk -v replace="${INSTALL_SKIFF_REPLACE:-}" '
        function setting(i,    key) {
            key = name[i]
            if (sub(/^(--?|SKIFF_|K3S_)/, "", key)) { key = tolower(key); gsub(/_/, "-", key) }
            if (key in alias) key = alias[key]
            sub(/token-file$/, "token", key)
            return key
        }
        # Of a flag that accumulates, only the entry with the same key is replaced.
        function entry(i,    key) {
            key = value[i]; sub(/^-*/, "", key); sub(/=.*/, "", key)
            return key
        }
        function replaces(new, old) {
            if (setting(new) != setting(old)) return 0
            if (kind[new] kind[old] != "flagflag" || setting(new) !~ /^(disable|tls-san|node-label|node-taint|.*-arg)$/) return 1
            return entry(new) == entry(old)
        }
        { text = substr($0, length($1 $2) + 3) }
        text == "" { next }
        $2 == "help" {
            if (text ~ /^  --/) { flag = substr($3, 3); type[flag] = $4; known[$1, flag] = 1 }
            else if (match(text, /\(also --[^)]*\)/))
                for (n = split(substr(text, RSTART + 8, RLENGTH - 9), names, ", --"); n > 0; n--) alias[names[n]] = flag
            next
        }
        awaited == $1 $2 && (setting(count) in type || text !~ /^-/) {
            value[count] = text; lines[count] = lines[count] "\nflag " text; awaited = ""
            next
        }
        {
            age[++count] = $1; kind[count] = $2; lines[count] = $2 " " text; awaited = ""
            name[count] = text; sub(/=.*/, "", name[count]); value[count] = substr(text, length(name[count]) + 2)
            if ($2 == "flag" && text !~ /=/ && !(setting(count) in type && type[setting(count)] == "BOOL")) awaited = $1 $2
        }
        END {
            for (i = 1; i <= count; i++) {
                if (age[i] == "new") { if (!(i in printed)) print lines[i]; continue }
                key = setting(i); fate = "kept"
                is_of_old_role = (("old", key) in known) && !(("new", key) in known)
                if (replace == "true" || is_of_old_role || key ~ /^(cluster-reset|accept-datastore)/) fate = "dropped"
                for (j = i + 1; j <= count && fate != "same"; j++) {
                    if (age[j] != "new" || !replaces(j, i)) continue
                    fate = name[j] == name[i] ? "changed" : "dropped"
                    # It keeps its place, so that the same run again restarts nothing.
                    if (replace != "true" && lines[j] == lines[i]) { fate = "same"; printed[j] = 1 }
                }
                if (fate == "kept" || fate == "same") print lines[i]
                if (name[i] ~ /^[-A-Za-z0-9_]+$/ && lines[i] ~ /^flag -|=/) print fate, name[i]
            }
        }'
}
merged() { printf '%s\n' "$MERGED" | sed -n "s/^$1 //p"; }
new_rivals() { printf '%s\n' "$VARIABLES" "$FLAGS" | rivals "$SERVICE" "$COMMAND"; }

# Adds the saved settings to VARIABLES and FLAGS, and sets RETIRED to the service that this one replaces.
inherit_settings() {
    MERGED='' FORMER=$SERVICE
    is_installed "$FORMER" || FORMER=$(new_rivals | head -n 1)
    if [ -n "$FORMER" ]; then
        MERGED=$(merged_settings "$FORMER")
        VARIABLES=$(merged variable) FLAGS=$(merged flag)
    fi
    RETIRED=$(new_rivals)
    case "$RETIRED" in
        *"$NEWLINE"*) die "only one role can run the kubelet: first uninstall $(echo "$RETIRED" | xargs)" ;;
    esac
}

# Removes a service, and leaves its data and pods to its successor.
retire() { # retire <name>
    if [ $INIT = systemd ]; then
        [ ! -d /run/systemd/system ] || systemctl stop "$1"
        systemctl disable "$1"
    else
        ! rc-service "$1" status >/dev/null 2>&1 || rc-service "$1" stop
        ! is_enabled "$1" || rc-update del "$1" default
        rm -f "/etc/logrotate.d/$1"
    fi
    rm -f "$(unit_of "$1")" "$(environment_of "$1")" "$SCRIPT_DIR/$1-uninstall.sh"
    say "$SERVICE replaces $1, and keeps its data and pods"
    for file in "/etc/default/$1" "/etc/sysconfig/$1" "/etc/conf.d/$1" "$(unit_of "$1").d"; do
        [ ! -e "$file" ] || say "$file does not apply to $SERVICE; rename it if it should"
    done
    case $COMMAND in
        server) say "a server joins with the server token; an agent or bootstrap token is refused" ;;
        agent) say "unless this server was removed already, run on another: skiff node delete NAME; then restart $SERVICE" ;;
    esac
}

# --- the binary

fetch() { # fetch <url> <file>
    if command -v curl >/dev/null 2>&1; then curl -fsSL -o "$2" "$1"; else wget -q -O "$2" "$1"; fi ||
        die "failed to download $1"
}
# As mv, but a power cut leaves the old file or the whole new one.
replace() { sync "$1" && mv -f "$1" "$2" && { sync "${2%/*}" || true; }; }
checksum() { sha256sum "$1" | cut -d ' ' -f 1; }

verify() { # verify <file> <what it is called> <checksum, if one is known>
    [ -z "$3" ] || [ "$(checksum "$1")" = "$3" ] || die "checksum mismatch for $2: expected $3, got $(checksum "$1")"
}

# This machine's architecture, as the releases name it.
architecture() {
    case "$(uname -m)" in
        x86_64) echo amd64 ;;
        aarch64 | arm64) echo arm64 ;;
        armv[78]*) echo armhf ;;
        *) uname -m ;;
    esac
}

# Unpacks an archive, and sets RELEASE to its folder.
unpack() { # unpack <archive> <what it is called> <list of checksums, which may be missing>
    expected=${INSTALL_SKIFF_SHA256:-}
    if [ -z "$expected" ] && [ -f "$3" ]; then
        expected=$(tr -d '\r' <"$3" | awk -v name="$ARCHIVE" '$2 == name || $2 == "*" name { print $1 }')
        [ -n "$expected" ] || die "$SUMS has no checksum of $ARCHIVE"
    fi
    verify "$1" "$2" "$expected"
    tar -xzof "$1" -C "$STAGE" || die "failed to unpack $2"
    RELEASE=$STAGE/${ARCHIVE%.tar.gz}
    [ -f "$RELEASE/SHA256SUMS" ] || die "$2 is not a skiff release for this machine ($(architecture))"
}

# Sets RELEASE to the folder of an unpacked release, if one is to be installed.
find_release() {
    ARCHIVE=skiff-$(architecture).tar.gz
    SUMS=sha256sum-$(architecture).txt
    archive=${INSTALL_SKIFF_ARCHIVE:-}
    if [ -n "${INSTALL_SKIFF_MIRROR:-}" ]; then
        folder=${INSTALL_SKIFF_MIRROR%/}${INSTALL_SKIFF_VERSION:+/$(printf '%s' "$INSTALL_SKIFF_VERSION" | sed 's/+/%2B/g')}
        stage
        [ -n "${INSTALL_SKIFF_SHA256:-}" ] || fetch "$folder/$SUMS" "$STAGE/$SUMS"
        fetch "$folder/$ARCHIVE" "$STAGE/$ARCHIVE"
        unpack "$STAGE/$ARCHIVE" "$folder/$ARCHIVE" "$STAGE/$SUMS"
    elif [ -z "$archive" ] && [ -n "$HERE" ] && [ -f "$HERE/SHA256SUMS" ] && [ -f "$HERE/bin/skiff" ]; then
        RELEASE=$HERE
        verify "$RELEASE/bin/skiff" "$RELEASE/bin/skiff" "${INSTALL_SKIFF_SHA256:-}"
    elif [ -n "$archive" ] || { [ -n "$HERE" ] && [ -f "$HERE/$ARCHIVE" ]; }; then
        archive=${archive:-$HERE/$ARCHIVE}
        [ -f "$archive" ] || die "$archive not found"
        stage
        unpack "$archive" "$archive" "$(dirname "$archive")/$SUMS"
    else
        return 0
    fi
    said=$(cd "$RELEASE" && sha256sum -c SHA256SUMS 2>&1) ||
        die "the release is damaged: $(printf '%s\n' "$said" | grep -v ': OK$' | head -n 3)"
}

# Sets NEW to a binary that runs here: the installed one, or another beside it.
find_binary() {
    NEW=$BIN_DIR/skiff RELEASE='' HERE='' STAGE=''
    from=${INSTALL_SKIFF_BINARY:-}
    expected=${INSTALL_SKIFF_SHA256:-}
    if ! asked SKIP_DOWNLOAD && ! asked BIN_DIR_READ_ONLY && [ -z "$from${INSTALL_SKIFF_ARTIFACT_URL:-}" ]; then
        # Piped into a shell, there is nothing beside this script.
        case "$0" in install.sh | */install.sh | *-install.sh) HERE=$(dirname "$0") ;; esac
        find_release
        if [ -n "$RELEASE" ]; then
            from=$RELEASE/bin/skiff expected=''
        elif [ -n "$HERE" ] && [ -f "$HERE/skiff" ]; then
            from=$HERE/skiff
        fi
    fi
    if [ -n "${INSTALL_SKIFF_ARTIFACT_URL:-}" ]; then
        from=$INSTALL_SKIFF_ARTIFACT_URL
        stage
        fetch "$from" "$NEW"
        if [ -z "$expected" ]; then
            fetch "$from.sha256" "$NEW.sha256"
            expected=$(cut -d ' ' -f 1 "$NEW.sha256")
            [ -n "$expected" ] || die "$from.sha256 is empty"
        fi
    elif [ -n "$from" ]; then
        [ -f "$from" ] || die "$from not found"
        stage
        cp "$from" "$NEW" || die "failed to copy $from to $BIN_DIR"
    else
        [ -f "$NEW" ] || die "no binary to install: put skiff-$(architecture).tar.gz or skiff next to this script, or set INSTALL_SKIFF_ARCHIVE=path"
        from=$NEW
    fi
    verify "$NEW" "$from" "$expected"
    [ "$NEW" = "$BIN_DIR/skiff" ] || chmod 755 "$NEW"
    version=$("$NEW" --version 2>/dev/null | sed -n 's/^Skiff Version: //p')
    [ -n "$version" ] || die "$from is not a skiff binary for this machine ($(uname -m))"
    [ "${INSTALL_SKIFF_VERSION:-$version}" = "$version" ] || die "$from is version $version, not $INSTALL_SKIFF_VERSION"
}

# Lets NEW be a file in STAGE, a folder that is removed in the end. It lies where the
# binary will, since a running one can be replaced, but not written to.
stage() {
    [ -z "$STAGE" ] || return 0
    [ -d "$BIN_DIR" ] || die "$BIN_DIR does not exist; create it, or choose another INSTALL_SKIFF_BIN_DIR"
    STAGE=$BIN_DIR/.skiff.new
    NEW=$STAGE/skiff
    trap 'rm -rf "$STAGE"' EXIT
    trap 'exit 130' INT TERM
    rm -rf "$STAGE"
    mkdir -m 700 "$STAGE" || die "failed to write to $BIN_DIR; choose another INSTALL_SKIFF_BIN_DIR"
}

# Lets the binary itself look at the flags.
check_flags() (
    [ -n "$FLAGS" ] || exit 0
    set --
    while IFS= read -r word; do set -- "$@" "$word"; done <<WORDS
$FLAGS
WORDS
    # What follows --help is read only if a flag before it has taken that for its value.
    said=$("$NEW" "$COMMAND" "$@" --help . 2>&1) || case "$said" in
        *'"." is not a flag'*) die "the last flag needs a value" ;;
        *) die "$said" ;;
    esac
)

# The programs of a release, and before them their libraries: running pods' shims may start runc at any time.
install_bundle() {
    bundle=${RUNTIME_DIR%/bin}
    if [ "$(readlink "$LIBRARIES_LINK")" != "$bundle/lib" ]; then
        ln -sfn "$bundle/lib" "$LIBRARIES_LINK" || die "failed to write $LIBRARIES_LINK"
        say "installed $LIBRARIES_LINK"
    fi
    files=$(sed -n 's,^[0-9a-f]*  lib/skiff/,,p' "$RELEASE/SHA256SUMS" | sort -r)
    for file in $files; do
        ! cmp -s "$RELEASE/lib/skiff/$file" "$bundle/$file" || continue
        { (umask 022 && mkdir -p "$(dirname "$bundle/$file")") && cp "$RELEASE/lib/skiff/$file" "$bundle/.new" &&
            chmod 755 "$bundle/.new" && replace "$bundle/.new" "$bundle/$file"; } || die "failed to write $bundle/$file"
        BINARY_CHANGED=true
        say "installed $bundle/$file"
    done
    for folder in "$bundle"/lib/*; do
        [ -d "$RELEASE/lib/skiff/lib/${folder##*/}" ] || rm -rf "$folder"
    done
}

install_binary() {
    BINARY_CHANGED=false
    [ -z "$RELEASE" ] || asked SKIP_RUNTIME || install_bundle
    [ "$NEW" != "$BIN_DIR/skiff" ] || return 0
    ! cmp -s "$NEW" "$BIN_DIR/skiff" || return 0
    replace "$NEW" "$BIN_DIR/skiff" || die "failed to write $BIN_DIR/skiff"
    BINARY_CHANGED=true
    say "installed $BIN_DIR/skiff"
}

install_links() {
    [ "${INSTALL_SKIFF_SYMLINK:-}" != skip ] && ! asked BIN_DIR_READ_ONLY || return 0
    for link in $LINKS; do
        if [ "$link ${INSTALL_SKIFF_SYMLINK:-}" != "etcdutl force" ]; then
            if command -v "$link" >/dev/null 2>&1 || [ -e "$BIN_DIR/$link" ]; then continue; fi
        fi
        [ "$(readlink "$BIN_DIR/$link")" != skiff ] || continue
        ln -sf skiff "$BIN_DIR/$link"
        say "installed $BIN_DIR/$link"
    done
}

# --- the container runtime; the control plane serves without it, so nothing here is fatal

# Whether a service starts containerd, by what was written for it.
needs_runtime() { # needs_runtime <name>
    ! settings_of "$1" | disables_agent &&
        ! settings_of "$1" | normalized_settings | grep -Eq '^(--?|skiff-)?container-runtime-endpoint($|=.)'
}

# Whether skiff will find a program; its own links do not count.
has_program() { # has_program <name> [<folder>...]
    program=$1
    shift
    # shellcheck disable=SC2046 # an argument for each
    for folder in "$RUNTIME_DIR" "$BIN_DIR" /usr/local/sbin /usr/sbin /sbin "$@" $(echo "$PATH" | tr ':' ' '); do
        if [ -x "$folder/$program" ] && [ "$(readlink "$folder/$program")" != skiff ]; then return 0; fi
    done
    return 1
}

# The packages that are missing, as this package manager names them.
missing_packages() { # missing_packages <manager>
    has_program containerd && has_program containerd-shim-runc-v2 || echo containerd
    case $1 in apk | zypper) has_program ctr || echo containerd-ctr ;; esac
    has_program runc || has_program crun || echo runc
    if ! has_program host-local /opt/cni/bin /usr/lib/cni /usr/libexec/cni; then
        case $1 in apk | zypper | pacman) echo cni-plugins ;; *) echo containernetworking-plugins ;; esac
    fi
    # With it, host ports work with every version of portmap.
    has_program iptables || echo iptables
    has_program nft || echo nftables
    # For the killall script: busybox's ip shows neither aliases nor the protocols of routes.
    case $1 in apk) ip -V 2>/dev/null | grep -q iproute2 || echo iproute2 ;; esac
}

copy_runtime() {
    mkdir -p "$RUNTIME_DIR" || return 0
    for program in containerd containerd-shim-runc-v2 ctr runc crun crictl kubectl \
        bridge host-local loopback portmap bandwidth macvlan ipvlan static; do
        from=$INSTALL_SKIFF_RUNTIME_DIR/$program
        if [ ! -f "$from" ] || cmp -s "$from" "$RUNTIME_DIR/$program"; then continue; fi
        # A copy may lack libraries that the original finds beside itself.
        copy=$RUNTIME_DIR/.new
        if cp "$from" "$copy" && chmod 755 "$copy" && runs "$copy" && replace "$copy" "$RUNTIME_DIR/$program"; then
            CHANGED=true
            for library in $(foreign_libraries "$RUNTIME_DIR/$program"); do
                say "$RUNTIME_DIR/$program loads $library: keep that file, and do not let other users write to it"
            done
        else
            rm -f "$copy"
            say "skipping $from: a copy of it failed to run"
        fi
    done
}
# The libraries that a program loads from outside the system's folders, such as from a build's cache.
foreign_libraries() { ldd "$1" 2>/dev/null | awk '$2 == "=>" && $3 ~ "^/" && $3 !~ "^/(usr/|lib)" { print $3 }'; }
# Whether a program starts at all; not each one succeeds with --help.
runs() { "$1" --help >/dev/null 2>&1 </dev/null || [ $? -lt 126 ]; }

add_packages() { # add_packages <manager> <package>...
    case $1 in
        apt-get)
            shift
            apt-get update -q || true
            DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends --no-remove "$@"
            ;;
        dnf) shift && dnf install -y "$@" ;;
        zypper) shift && zypper --non-interactive install "$@" ;;
        apk) shift && apk add "$@" ;;
        pacman) shift && pacman -S --noconfirm --needed "$@" ;;
        *) return 1 ;;
    esac
}

install_runtime() { # install_runtime <name>
    ! asked SKIP_RUNTIME || return 0
    [ -z "${INSTALL_SKIFF_RUNTIME_DIR:-}" ] || copy_runtime
    # A release has brought all that is needed.
    [ ! -x "$RUNTIME_DIR/aux/nft" ] && needs_runtime "$1" || return 0
    for manager in apt-get dnf zypper apk pacman none; do
        ! command -v $manager >/dev/null 2>&1 || break
    done
    packages=$(missing_packages "$manager" | xargs)
    [ -n "$packages" ] || return 0
    had_containerd=true
    has_program containerd || had_containerd=false
    [ "$manager" = none ] || say "installing $packages; set INSTALL_SKIFF_SKIP_RUNTIME=true to skip this"
    # Not from our input, which may be this script; and the packages' scripts get no token.
    # shellcheck disable=SC2046,SC2086 # an argument for each
    if (unset INSTALL_SKIFF_EXEC INSTALL_K3S_EXEC $(settings) && add_packages $manager $packages </dev/null); then
        CHANGED=true
        # Skiff runs a containerd of its own; the service that the new package has started would idle.
        $had_containerd || [ $INIT != systemd ] || systemctl disable --now containerd >/dev/null 2>&1 || true
    else
        say "pods need these packages, which could not be installed: $packages. Install them and restart $1"
    fi
}

# --- units and scripts

# Writes a file, if that is a change.
put() { # put <file> <mode> <text>
    if [ -f "$1" ] && [ "$(cat "$1")" = "$3" ]; then return 0; fi
    (umask 077 && printf '%s\n' "$3" >"$1.new") || die "failed to write $1"
    chmod "$2" "$1.new"
    replace "$1.new" "$1" || die "failed to write $1"
    say "installed $1"
    CHANGED=true
}

# Variables in a form that both systemd and a shell read.
environment() {
    for variable in $(saved_variables); do
        printf '%s="%s"\n' "$variable" "$(value "$variable" | sed 's/[\\"`$]/\\&/g')"
    done
}

# COMMAND and FLAGS as a unit of systemd has them, or as a shell reads them.
run_line() {
    case $INIT in
        openrc)
            words=$(printf '%s\n' "$FLAGS" | sed "/^\$/d; s/'/'\\\\''/g; s/.*/'&'/" | tr '\n' ' ')
            printf "'%s'\n" "$(printf '%s %s' "$COMMAND" "$words" | sed "s/'/'\\\\''/g; s/ *\$//")"
            ;;
        *)
            words=$(printf '%s\n' "$FLAGS" | sed '/^$/d; s/["\\]/\\&/g; s/%/%%/g; s/\$/$$/g; s/.*/"&"/' | tr '\n' ' ')
            printf '%s %s\n' "$COMMAND" "$words" | sed 's/ *$//'
            ;;
    esac
}

systemd_unit() { # systemd_unit <name> <run line> <type>
    cat <<UNIT
$MARK
[Unit]
Description=Skiff, a lightweight Kubernetes
Wants=network-online.target
# At shutdown it stops the pods, for which it needs the bus and their network filesystems.
After=network-online.target dbus.service remote-fs.target

[Service]
Type=$3
EnvironmentFile=-/etc/default/%N
EnvironmentFile=-/etc/sysconfig/%N
EnvironmentFile=-$(environment_of "$1")
ExecStart=$BIN_DIR/skiff $2
# Pods go on while skiff itself is restarted, and their cgroups are its own business.
KillMode=process
Delegate=yes
Restart=always
RestartSec=5s
# After a power cut it is ready when a majority of the servers is, whenever that may be.
TimeoutStartSec=0
LimitNOFILE=1048576
LimitNPROC=infinity
TasksMax=infinity

[Install]
WantedBy=multi-user.target
UNIT
}

openrc_script() { # openrc_script <name> <run line>
    cat <<UNIT
#!/sbin/openrc-run
$MARK
description="Skiff, a lightweight Kubernetes"
supervisor=supervise-daemon
command=$BIN_DIR/skiff
command_args=$2
output_log=/var/log/$1.log
error_log=/var/log/$1.log
pidfile=/run/$1.pid
respawn_delay=5
respawn_max=0
retry=TERM/90/KILL/5
rc_ulimit=\${rc_ulimit:--n 1048576}
# Pods go on while skiff itself is restarted.
rc_cgroup_cleanup=NO

# It does not need net: it starts without a network, and a restart of that does not stop it.
depend() {
    want cgroups
    after localmount net netmount firewall
}

set -a
if [ -r /etc/environment ]; then . /etc/environment; fi
if [ -r $(environment_of "$1") ]; then . $(environment_of "$1"); fi
set +a
UNIT
}

log_rotation() { # log_rotation <name>
    cat <<TEXT
/var/log/$1.log {
    missingok
    notifempty
    size 10M
    rotate 5
    compress
    copytruncate
}
TEXT
}

# What both scripts begin with.
script_head() { # script_head <what it does>
    cat <<SCRIPT
#!/bin/sh
$MARK
# $1
set -u
INIT=$INIT
UNITS=$(unit_of 'skiff')
BINARY=$BIN_DIR/skiff
RUNTIME=$RUNTIME_DIR
SCRIPT
    cat <<'SCRIPT'

[ "$(id -u)" = 0 ] || { echo "skiff: run this as root" >&2; exit 1; }
PATH=$PATH:/usr/sbin:/sbin:$RUNTIME/aux

# The services of skiff that are installed here.
services() {
    for unit in "${UNITS%skiff*}"skiff*; do
        [ -f "$unit" ] || continue
        unit=${unit##*/}
        case "$unit" in *.env) ;; *) echo "${unit%.service}" ;; esac
    done
}
stop() { if [ $INIT = systemd ]; then systemctl stop "$1"; else rc-service "$1" stop; fi; }

KUBELET=$(readlink -f /var/lib/kubelet)
# Whether a kubelet's root folder has skiff's mark, and not the file that upstream's kubelet writes.
is_our_root() { [ -e "$1/skiff-kubelet" ] && [ ! -e "$1/cpu_manager_state" ]; }

# A path as /proc/self/mounts spells it.
escaped() { printf '%s\n' "$1" | sed 's/\\/\\134/g; s/ /\\040/g; s/\t/\\011/g'; }
# The mount points below a folder, the deepest first, escaped for printf's %b.
mounts_below() {
    BELOW=$(escaped "$1/") awk 'index($2, ENVIRON["BELOW"]) == 1 { print $2 }' /proc/self/mounts |
        sed 's/\\/\\0/g' | LC_ALL=C sort -r
}
SCRIPT
}

killall_script() {
    script_head "Stops skiff on this machine: its services, every skiff process with its child
# processes, and all pods with their mounts and network. Data is kept, and the
# services start again at boot."
    cat <<'SCRIPT'

STATE=/run/skiff
BUNDLES=$STATE/containerd/io.containerd.runtime.v2.task/k8s.io

# These processes, and those below them.
with_descendants() {
    cat /proc/[0-9]*/status 2>/dev/null | awk -v found="$1" '
        /^State:/ { zombie = $2 == "Z" }
        /^Pid:/ { pid = $2 }
        /^PPid:/ { if (!zombie) parent[pid] = $2 }
        END {
            count = split(found, roots, " ")
            for (i = 1; i <= count; i++) ours[roots[i]] = 1
            for (pid in parent)
                for (p = pid; p > 1; p = (p in parent) ? parent[p] : 0)
                    if (p in ours) { print pid; break }
        }'
}

# The processes of the binary, also of one that was replaced since.
skiff_processes() {
    found=
    for process in /proc/[0-9]*; do
        case "$(readlink "$process/exe" 2>/dev/null)" in
            "$BINARY" | "$BINARY (deleted)") found="$found ${process#/proc/}" ;;
        esac
    done
    with_descendants "$found"
}

# Our containerd and its shims with their containers; not those of a skiff inside a container.
runtime_processes() {
    found=
    for process in /proc/[0-9]*; do
        { read -r name <"$process/comm"; } 2>/dev/null || continue
        case "$name" in containerd*) ;; *) continue ;; esac
        [ "$(readlink "$process/ns/pid")" = "$(readlink /proc/self/ns/pid)" ] || continue
        if tr '\0' '\n' 2>/dev/null <"$process/cmdline" | grep -qxF "$STATE/containerd/containerd.sock"; then
            found="$found ${process#/proc/}"
        fi
    done
    with_descendants "$found"
}

end() { # end <function that lists processes> <signal>...
    list=$1
    shift
    for signal in "$@"; do
        # shellcheck disable=SC2046 # an argument for each
        kill -s "$signal" $($list) 2>/dev/null
        for _ in 1 2 3 4 5 6 7 8 9 10; do
            left=$($list)
            [ -n "$left" ] || return 0
            sleep 1
        done
    done
    echo "skiff: failed to stop these processes: $left" >&2
    exit 1
}

# The root folders of skiff's kubelet: the usual one, and any other below which volumes are mounted.
kubelet_roots() {
    { echo "$KUBELET" && mounts_below "" | sed -n 's,/pods/[^/]*/volume[^/]*/.*,,p'; } | sort -u |
        while IFS= read -r root; do
            root=$(printf '%b' "$root")
            ! is_our_root "$root" || printf '%s\n' "$root"
        done
}

unmount_below() {
    # A subPath or a local volume shares mounts with the host, whose own would be unmounted with their copies.
    mounts_below "$1" | grep -E '/(volume-subpaths/[^/]*/[^/]*|volumes/kubernetes.io~local-volume)/[^/]*$' | while IFS= read -r point; do
        mount --make-rprivate "$(printf '%b' "$point")"
    done
    mounts_below "$1" | while IFS= read -r point; do
        point=$(printf '%b' "$point")
        umount "$point" 2>/dev/null || umount -l "$point"
    done
    [ -z "$(mounts_below "$1")" ] || { echo "skiff: failed to unmount everything under $1" >&2 && exit 1; }
}

# Our chains, and those that portmap has made for our network.
remove_iptables_rules() { # remove_iptables_rules <iptables or ip6tables>
    command -v "$1-save" >/dev/null 2>&1 || return 0
    for table in nat filter; do
        changes=$("$1-save" -t $table 2>/dev/null | awk '
            /^:SKIFF-/ { ours[substr($1, 2)] = 1 }
            /^-A / && $2 !~ /^SKIFF-/ && (/ -j SKIFF-/ || /name: \\"skiff\\".* -j CNI-DN-/) {
                ours[$NF] = 1
                print "-D" substr($0, 3)
            }
            END {
                for (chain in ours) print "-F " chain
                for (chain in ours) print "-X " chain
            }')
        [ -z "$changes" ] || printf '*%s\n%s\nCOMMIT\n' $table "$changes" | "$1-restore" -w --noflush
    done
}

# Our tables, and our rules in those of the host's firewall.
remove_nft_tables() {
    command -v nft >/dev/null 2>&1 || return 0
    # Without this chain, the sysctl that the service proxy set with it would open the loopback ports.
    if nft list chain ip skiff-proxy localhost-guard >/dev/null 2>&1; then
        echo 0 >/proc/sys/net/ipv4/conf/all/route_localnet
    fi
    nft list tables | while read -r _ family table; do
        case "$table" in
            skiff | skiff-*) nft delete table "$family" "$table" ;;
            *)
                nft -a list table "$family" "$table" 2>/dev/null | awk '
                    $1 == "chain" { chain = $2 }
                    / accept comment "skiff" # handle / { print chain, $NF }' |
                    while read -r chain handle; do nft delete rule "$family" "$table" "$chain" handle "$handle"; done
                ;;
        esac
    done
}

# The overlay's devices (alias skiff) and routes (protocol 115), and the cluster DNS addresses (protocol 53).
remove_devices_and_routes() {
    # busybox's ip ignores the protocol, and would flush every route.
    ip=$(echo "$PATH" | tr : '\n' | while IFS= read -r folder; do
        if "$folder/ip" -V 2>/dev/null | grep -q iproute2; then echo "$folder/ip" && break; fi
    done)
    if [ -z "$ip" ]; then
        echo "skiff: iproute2 is not installed, so the devices and routes of the cluster stay until a reboot" >&2
        return 0
    fi
    for device in $("$ip" -o link show | sed -n 's/^[0-9]*: \(flannel[^:@]*\).* alias skiff$/\1/p'); do
        "$ip" link delete "$device"
    done
    for family in -4 -6; do
        "$ip" $family route flush table main proto 115 2>/dev/null
        "$ip" $family route flush table local proto 53 2>/dev/null
    done
}

# The rules that portmap has made for our sandboxes.
remove_nft_rules() { # remove_nft_rules <ip or ip6>
    command -v nft >/dev/null 2>&1 || return 0
    changes=$(nft -a list table "$1" cni_hostport 2>/dev/null | awk -v family="$1" -v ids="$containers" '
        BEGIN { count = split(ids, id, " ") }
        $1 == "chain" { chain = $2 }
        { for (i = 1; i <= count; i++) if (index($0, id[i])) print "delete rule", family, "cni_hostport", chain, "handle", $NF }')
    [ -z "$changes" ] || printf '%s\n' "$changes" | nft -f -
}

# What matches a pattern in the files that containerd keeps for each container.
in_bundles() { cat "$BUNDLES"/*/config.json "$BUNDLES"/*/address "$BUNDLES"/*/bootstrap.json 2>/dev/null | grep -Eo "$1" | sort -u; }

for service in $(services); do stop "$service"; done
# Asked once, since a second time would cut short an orderly end; then made to.
end skiff_processes TERM KILL
# All at once: the containers of a shim that ended first could not be told from others.
end runtime_processes KILL KILL

containers=$(for bundle in "$BUNDLES"/*; do [ ! -d "$bundle" ] || printf '%s ' "${bundle##*/}"; done)
for namespace in $(in_bundles '/run/netns/cni-[0-9a-f-]+'); do
    umount "$namespace" 2>/dev/null
    rm -f "$namespace"
done
for socket in $(in_bundles '/run/containerd/s/[0-9a-f]+'); do rm -f "$socket"; done
for id in $containers; do
    rm -rf "/run/containerd/runc/k8s.io/$id" /var/lib/cni/results/*-"$id"-*
done
unmount_below $STATE
kubelet_roots | while IFS= read -r root; do
    unmount_below "$root/pods"
    unmount_below "$root/plugins"
    # Only cgroups without a process can be removed.
    find /sys/fs/cgroup -depth -type d \( -path '/sys/fs/cgroup/kubepods*' -o -path '/sys/fs/cgroup/*/kubepods*' \) \
        2>/dev/null | while IFS= read -r cgroup; do
        uid=$(printf '%s\n' "$cgroup" | tr _ - | sed -n 's/.*[/-]pod\([0-9a-f-]\{32,36\}\).*/\1/p')
        if [ -z "$uid" ] || [ ! -d "$root/pods/$uid" ] || ! rmdir "$cgroup" 2>/dev/null; then continue; fi
        # systemd would make the cgroup of an active slice again at its next reload.
        case "$cgroup" in *.slice) systemctl stop "${cgroup##*/}" 2>/dev/null || true ;; esac
    done
done || exit 1
# Other runtimes name their bridge cni0 too.
[ ! -d $STATE/cni/networks ] || ip link delete cni0 2>/dev/null
remove_devices_and_routes
for tool in iptables ip6tables; do remove_iptables_rules $tool; done
# Only where it is in use: asking would load its tables.
! grep -qs . /proc/net/ip_tables_names || remove_iptables_rules iptables-legacy
! grep -qs . /proc/net/ip6_tables_names || remove_iptables_rules ip6tables-legacy
[ ! -f $STATE/firewalld-sources ] || while read -r source; do
    firewall-cmd --quiet --zone=trusted --remove-source="$source"
done <$STATE/firewalld-sources
# A real Flannel writes this file too.
[ ! -d $STATE/cni/networks ] || { rm -f /run/flannel/subnet.env && rmdir /run/flannel 2>/dev/null; }
remove_nft_tables
for family in ip ip6; do remove_nft_rules $family; done
[ "$(readlink /run/k3s/containerd)" != ../skiff/containerd ] || { rm /run/k3s/containerd && rmdir /run/k3s 2>/dev/null; }
rm -rf $STATE /run/systemd/logind.conf.d/zz-skiff-kubelet.conf
SCRIPT
}

uninstall_script() { # uninstall_script <name>
    script_head "Removes the service $1; removing the last skiff service also deletes the data, settings and binary."
    cat <<SCRIPT
NAME=$1
UNIT=$(unit_of "$1")
ENVIRONMENT=$(environment_of "$1")
SCRIPTS=$SCRIPT_DIR
KEEP_BINARY=$KEEP_BINARY
LINKS="$LINKS"
LIBRARIES_LINK=$LIBRARIES_LINK
SCRIPT
    cat <<'SCRIPT'

# What a server and an agent write into their folders.
SERVER_FILES='db tls cred manifests static token node-token agent-token etcd-endpoints etcdctl.env node-id known-servers.json
    crashes.json cluster.json snapshot-mount.json'
AGENT_FILES='cni containerd etc images pod-manifests local-path embedded joined.json network-policy.json wgkey registration.json
    service-ports-ip.json service-ports-ip.new service-ports-ip6.json service-ports-ip6.new
    server-ca.crt client-ca.crt client-kubelet.crt client-kubelet.key serving-kubelet.crt serving-kubelet.key
    client-kube-proxy.crt client-kube-proxy.key client-skiff-controller.crt client-skiff-controller.key autonomy'

is_mount_point() { cut -d ' ' -f 2 /proc/self/mounts | grep -qxF "$(escaped "$(readlink -f "$1")")"; }
# As rm -rf, but what is mounted there stays. Only a disk for skiff's own state is emptied.
remove() (
    for path in "$@"; do
        if [ -L "$path" ] || [ ! -d "$path" ]; then
            rm -f "$path"
        elif is_mount_point "$path" && ! is_state "$path"; then
            echo "skiff: keeping $path, which is a mount point"
        elif is_mount_point "$path" || [ -n "$(mounts_below "$(readlink -f "$path")")" ]; then
            remove "$path"/* "$path"/.[!.]* "$path"/..?*
        else
            rm -rf "$path"
        fi
    done
)
is_state() {
    case "$1" in /var/lib/skiff | /var/lib/kubelet | /etc/skiff) return 0 ;; esac
    for base in /var/lib/skiff "$data"; do
        case "${1#"$base"/}" in server | server/db | server/db/etcd | agent | agent/containerd) return 0 ;; esac
    done
    return 1
}

# Deletes skiff's files from a folder that may have been there before, if the first of them shows that skiff used it.
remove_from() { # remove_from <folder> <file> <more files>
    [ ! -L "$1" ] && [ -f "$1/$2" ] || return 0
    for file in $3 "$2"; do remove "$1/$file"; done
    rmdir "$1" 2>/dev/null || echo "skiff: keeping the rest of $1"
}

SCRIPT
    unit_readers
    cat <<'SCRIPT'
# The values of one of the service's variables.
saved() { grep -hs "^$1=" "/etc/default/$NAME" "/etc/sysconfig/$NAME" "$ENVIRONMENT" | cut -d = -f 2- | unquote '\r'; }
# The values of one of its flags.
flag() { # flag <names, with | between them>
    words_of "$UNIT" | awk -v flag="^--?($1)" '
        is_value || sub(flag "=", "") { print; is_value = 0; next }
        { is_value = ($0 ~ (flag "$")) }'
}
# The data-dir of a config file, which may have a byte order mark and CRLF.
configured() {
    { tr '\r' '\n' <"$1" && echo; } | LC_ALL=C sed -n 's/[[:space:]]*$//; s/^[^ -~]*data-dir *:[[:space:]]*//p' | while IFS= read -r text; do
        printf '%s\n' "$text" | case "$text" in
            \"*) unquote ' \t' | head -n 1 ;;
            \'*) sed -E "s/^'(([^']|'')*)'.*/\\1/; s/''/'/g" ;;
            *) sed -E 's/[[:space:]]+#.*//' ;;
        esac
    done
}
# The data directories that config files, variables and flags name; each overrides those before it.
data_dirs() {
    config=$({ saved K3S_CONFIG_FILE && saved SKIFF_CONFIG && flag 'config|config-file|c'; } | tail -n 1)
    saved K3S_DATA_DIR
    for file in "${config:=/etc/skiff/config.yaml}" "$config".d/*; do
        case "$file" in "$config" | *.yaml | *.yml) [ ! -f "$file" ] || configured "$file" ;; esac
    done
    saved SKIFF_DATA_DIR
    flag 'data-dir|d'
}

data=$(data_dirs | tail -n 1)
stop "$NAME"
if [ $INIT = systemd ]; then systemctl disable "$NAME"; else rc-update del "$NAME" default; fi
rm -f "$UNIT" "$ENVIRONMENT"
if [ $INIT = systemd ]; then
    systemctl daemon-reload
    systemctl reset-failed "$NAME" 2>/dev/null
else
    rm -f "/etc/logrotate.d/$NAME" "/var/log/$NAME.log" "/var/log/$NAME.log"[.-][0-9]*
fi
others=$(services | tr '\n' ' ')
if [ -n "$others" ]; then
    rm -f "$SCRIPTS/$NAME-uninstall.sh"
    echo "skiff: removed $NAME. Data, settings and binary are kept for $others"
    exit 0
fi

"$SCRIPTS/skiff-killall.sh" || exit 1
case "$data" in
    /var/lib/skiff) ;;
    /*)
        remove_from "$data/server" LOCK "$SERVER_FILES"
        remove_from "$data/agent" LOCK "$AGENT_FILES"
        rmdir "$data" 2>/dev/null
        ;;
esac
# Upstream's kubelet makes device-plugins here, and logs beside us, whatever its own root folder is.
plugins=$KUBELET/device-plugins
if is_our_root "$KUBELET" && [ ! -e "$plugins/kubelet_internal_checkpoint" ] &&
    { [ ! -e "$plugins" ] || [ -e "$plugins/skiff-kubelet" ]; }; then
    [ ! -L /var/lib/kubelet ] || echo "skiff: keeping $KUBELET, to which /var/lib/kubelet was a symlink"
    remove /var/lib/kubelet /var/log/pods /var/log/containers
elif [ -d "$KUBELET" ]; then
    echo "skiff: keeping $KUBELET and the pod logs, because another kubelet has used them"
fi
for link in $LINKS; do
    [ "$(readlink "${BINARY%/*}/$link")" != skiff ] || rm -f "${BINARY%/*}/$link"
done
# The links that skiff has made at K3s's paths, and the directories that held only those.
for name in k3s.yaml server/manifests server/node-token agent/containerd agent/images agent/etc/containerd agent/etc/cni \
    data/cni data/current/bin; do
    if [ $name = k3s.yaml ]; then base=/etc; else base=/var/lib; fi
    case "$(readlink $base/rancher/k3s/$name)" in
        /var/lib/skiff/* | /etc/skiff/* | /run/skiff/*)
            (cd $base && rm rancher/k3s/$name && rmdir -p "$(dirname rancher/k3s/$name)" 2>/dev/null) || true
            ;;
    esac
done
$KEEP_BINARY || rm -rf "$BINARY" "$RUNTIME" "${RUNTIME%/bin}"/lib/[0-9a-f]* "$LIBRARIES_LINK"
rmdir "${RUNTIME%/bin}/lib" "${RUNTIME%/bin}" 2>/dev/null
# As in K3s, the node password stays: without it, the cluster refuses this node's name after a reinstall.
if [ -f /etc/skiff/node/password ] && [ ! -L /etc/skiff ]; then
    for entry in /etc/skiff/* /etc/skiff/.[!.]* /etc/skiff/..?*; do
        [ "$entry" = /etc/skiff/node ] || remove "$entry"
    done
else
    remove /etc/skiff
fi
for node in /etc/skiff/node "${data:-/var/lib/skiff}/node"; do
    rm -f "$node/data-disk.json"
    [ ! -f "$node/password" ] || echo "skiff: keeping the node password in $node, with which this node can join again"
done
remove /var/lib/skiff "$SCRIPTS/skiff-killall.sh" "$SCRIPTS/$NAME-uninstall.sh"
echo "skiff: uninstall complete"
SCRIPT
}

# --- installing

write_scripts() { # write_scripts <name>
    mkdir -p "$SCRIPT_DIR"
    put "$SCRIPT_DIR/skiff-killall.sh" 755 "$(killall_script)"
    put "$SCRIPT_DIR/$1-uninstall.sh" 755 "$(uninstall_script "$1")"
}

write_service() { # write_service <name> <run line> <type>
    if [ $INIT = systemd ]; then
        put "$(unit_of "$1")" 644 "$(systemd_unit "$1" "$2" "$3")"
        return
    fi
    put "$(unit_of "$1")" 755 "$(openrc_script "$1" "$2")"
    if [ -d /etc/logrotate.d ]; then
        put "/etc/logrotate.d/$1" 644 "$(log_rotation "$1")"
    else
        say "/var/log/$1.log will not be rotated: logrotate not found"
    fi
}

start_systemd() {
    running=false
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload
        ! systemctl is-active --quiet "$1" || running=true
    fi
    ! asked SKIP_ENABLE || return 0
    systemctl enable "$1"
    ! asked SKIP_START || return 0
    [ -d /run/systemd/system ] || { say "systemd is not running; $1 will start at boot" && return; }
    ! is_settled "$1" $running || return 0
    say "starting $1 and waiting until it is ready; follow the log with journalctl -u $1 -f"
    systemctl restart "$1" || die "$1 failed to start; see journalctl -u $1"
}

start_openrc() {
    ! asked SKIP_ENABLE || return 0
    rc-update add "$1" default
    ! asked SKIP_START || return 0
    running=true
    rc-service "$1" status >/dev/null 2>&1 || running=false
    ! is_settled "$1" $running || return 0
    rc-service "$1" restart || die "$1 failed to start; see /var/log/$1.log"
}

# Whether a service may go on as it is.
is_settled() { # is_settled <name> <running>
    $2 && ! $CHANGED && ! asked FORCE_RESTART || return 1
    say "$1 is running, and nothing has changed"
}

# Replaces what is installed under the same settings.
upgrade() { # upgrade <name>...
    find_binary
    install_binary
    for name in "$@"; do
        write_scripts "$name"
        CHANGED=$BINARY_CHANGED
        type=$(sed -n 's/^Type=//p' "$(unit_of "$name")")
        write_service "$name" "$(run_line_of "$name")" "${INSTALL_SKIFF_TYPE:-$type}"
        say "$name keeps its settings"
        install_runtime "$name"
        install_links
        rival=$(settings_of "$name" | rivals "$name" "$(role_of "$name")" | xargs)
        if [ -n "$rival" ]; then
            say "$name and $rival compete for the kubelet; run this again with server or agent to keep only that role"
            is_enabled "$name" || continue
        fi
        start_$INIT "$name"
    done
}

install() {
    VARIABLES=$(environment)
    find_binary
    check_flags
    inherit_settings
    check_settings
    kept_names=$(merged kept | uniq | xargs) dropped_names=$(merged dropped | uniq | xargs) type=''
    if [ -n "$kept_names" ]; then
        say "$SERVICE keeps, unless INSTALL_SKIFF_REPLACE=true: $kept_names"
        check_flags
    fi
    [ -z "$dropped_names" ] || say "$SERVICE no longer has: $dropped_names"
    [ -z "$FORMER" ] || asked REPLACE || type=$(sed -n 's/^Type=//p' "$(unit_of "$FORMER")")
    install_binary
    write_scripts "$SERVICE"
    CHANGED=$BINARY_CHANGED
    [ -d "$CONFIG_DIR" ] || mkdir -m 755 "$CONFIG_DIR"
    put "$(environment_of "$SERVICE")" 600 "$VARIABLES"
    write_service "$SERVICE" "$(run_line)" "${INSTALL_SKIFF_TYPE:-${type:-notify}}"
    install_runtime "$SERVICE"
    install_links
    [ -z "$RETIRED" ] || retire "$RETIRED"
    start_$INIT "$SERVICE"
}

choose_bin_dir() {
    BIN_DIR=
    for name in $(installed); do BIN_DIR=$(bin_dir_of "$name"); done
    if [ -n "$BIN_DIR" ] && [ "${INSTALL_SKIFF_BIN_DIR:-$BIN_DIR}" != "$BIN_DIR" ]; then
        die "skiff is installed in $BIN_DIR; uninstall it first, or unset INSTALL_SKIFF_BIN_DIR"
    fi
    BIN_DIR=${BIN_DIR:-${INSTALL_SKIFF_BIN_DIR:-/usr/local/bin}}
    RUNTIME_DIR=$(dirname "$BIN_DIR")/lib/skiff/bin
    SCRIPT_DIR=$BIN_DIR
    KEEP_BINARY=false
    if asked BIN_DIR_READ_ONLY; then
        SCRIPT_DIR=$CONFIG_DIR
        KEEP_BINARY=true
    fi
}

main() {
    case "${1:-}" in -h | --help | help) usage && exit ;; esac
    [ "$(id -u)" = 0 ] || die "run this as root, with the variables: sudo -E $0"
    [ $INIT = systemd ] || [ -x /sbin/openrc-run ] || die "neither systemd nor OpenRC found; one is required to run the service"
    if grep -qs '^# Part of the package skiff' "$PACKAGE_UNIT"; then
        die "the package skiff is installed; upgrade that, or remove it first"
    fi
    adopt_k3s_variables
    UNIT_DIR=${INSTALL_SKIFF_SYSTEMD_DIR:-/etc/systemd/system}
    choose_bin_dir
    check_variables
    kept=$(installed)
    if [ -n "${INSTALL_SKIFF_NAME:-}" ]; then
        kept=$(printf '%s\n' "$kept" | grep -x "skiff-$INSTALL_SKIFF_NAME" || true)
    fi
    if [ $# = 0 ] && [ -n "$kept" ] && [ -z "${INSTALL_SKIFF_EXEC:-}$(settings)" ] && ! asked REPLACE; then
        # shellcheck disable=SC2086 # an argument for each
        upgrade $kept
    else
        choose_command "$@"
        choose_service "$kept"
        install
    fi
}

main "$@"
