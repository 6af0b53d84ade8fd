"""Filters that turn k3s-ansible's variables into the files and flags of a node."""

from __future__ import annotations

import hashlib
import ipaddress
import json
import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import yaml

Json = dict[str, Any]

K3S_DATA_DIR = "/var/lib/rancher/k3s"
ALIASES = {"d": "data-dir", "t": "token", "s": "server", "url": "server", "c": "config", "config-file": "config"}
# Variables of install.sh that the playbooks decide.
RESERVED = re.compile(
    r"INSTALL_(K3S|SKIFF)_(EXEC|NAME|VERSION|SYSTEMD_DIR|SKIP_START|SKIP_ENABLE|SKIP_DOWNLOAD|FORCE_RESTART"
    r"|ARCHIVE|MIRROR|BINARY|ARTIFACT_URL|BIN_DIR_READ_ONLY)"
)


class SettingError(Exception):
    """A variable that cannot be used. The message names it, and never shows its value."""


class Loader(yaml.SafeLoader):
    """Keeps as text the numbers and dates that would be written back differently, such as the mode 0644."""

    def number(self, node: yaml.ScalarNode) -> int | str:
        return int(node.value) if re.fullmatch(r"0|-?[1-9][0-9]*", node.value) else str(node.value)


for tag in ("int", "float", "timestamp"):
    Loader.add_constructor(f"tag:yaml.org,2002:{tag}", Loader.number)


def mapping(name: str, value: object) -> Json:
    """A variable that holds a mapping, or YAML text of one."""
    if isinstance(value, str):
        try:
            value = yaml.load(value.lstrip("\ufeff"), Loader)
        except yaml.YAMLError as error:
            mark = getattr(error, "problem_mark", None)
            raise SettingError(f"{name} is not valid YAML" + (f" (line {mark.line + 1})" if mark else "")) from None
    if value is not None and not isinstance(value, Mapping):
        raise SettingError(f"{name} must be a mapping")
    return dict(value or {})


def words(name: str, value: str | Sequence[object] | None) -> list[str]:
    try:
        return shlex.split(value) if isinstance(value, str) else [str(word) for word in value or []]
    except ValueError:
        raise SettingError(f"{name} has an unterminated quote") from None


def flags(arguments: list[str]) -> Json:
    """The last value of each flag."""
    found = {}
    for word, following in zip(arguments, [*arguments[1:], "-"], strict=False):
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            found[ALIASES.get(name, name)] = value if equals else "true" if following.startswith("-") else following
    return found


def from_environment(prefix: str, environment: Json) -> Json:
    names = {key: key.removeprefix(prefix).lower().replace("_", "-") for key in environment if key.startswith(prefix)}
    return {ALIASES.get(name, name): str(environment[key]).strip("\"'") for key, name in names.items()}


def items(value: object) -> list[str]:
    """The elements of a list setting, which may be separated by commas."""
    parts = value if isinstance(value, list) else [] if value is None else [value]
    return [item.strip() for part in parts for item in str(part).split(",") if item.strip()]


def port_number(name: str, value: object) -> int:
    if not re.fullmatch(r"[0-9]{1,5}", str(value)) or not 0 < int(str(value)) < 65536:
        raise SettingError(f"{name} must be a port number")
    return int(str(value))


def url(host: str, port: object) -> str:
    host = str(host).strip("[]")
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


def read_settings(given: Json, role: str) -> Json:
    warnings = []
    # What Ansible hands over are subclasses of dict and str, which PyYAML does not write.
    given = json.loads(json.dumps(given, default=str))
    config = mapping(f"{role}_config_yaml", given.get(f"{role}_config_yaml"))
    arguments = words(f"extra_{role}_args", given.get(f"extra_{role}_args"))
    if arguments[:1] == [role]:
        del arguments[0]
    service_env = given.get("extra_service_envs") or []
    if not isinstance(service_env, list) or not all(re.fullmatch(r"\w+=.*", str(line)) for line in service_env):
        raise SettingError("extra_service_envs must be a list of NAME=value")
    install_env = {}
    for key, value in mapping("extra_install_envs", given.get("extra_install_envs")).items():
        if not re.fullmatch(r"[A-Za-z_]\w*", key):
            raise SettingError("extra_install_envs has a key that is no variable name")
        if RESERVED.fullmatch(key):
            warnings.append(f"extra_install_envs: {key} has no effect, since the playbooks decide it")
        else:
            install_env[key] = str(value).lower() if isinstance(value, bool) else str(value)

    location = str(given.get("k3s_server_location") or K3S_DATA_DIR).rstrip("/")
    if location != K3S_DATA_DIR:
        config.setdefault("data-dir", location)
    elif given.get("k3s_server_location"):
        warnings.append("k3s_server_location has no effect: it is K3s's own directory, and Skiff uses /var/lib/skiff")
    environment = install_env | dict(line.split("=", 1) for line in service_env)
    effective = from_environment("K3S_", environment) | config | from_environment("SKIFF_", environment)
    effective |= flags(arguments)
    effective = {ALIASES.get(name, name): value for name, value in effective.items()}
    if "config" in effective:
        raise SettingError(f"--config is not supported: put the settings into {role}_config_yaml")
    data_dir = str(effective.get("data-dir", "/var/lib/skiff"))
    if not data_dir.startswith("/") or not os.path.normpath(data_dir).strip("/"):
        raise SettingError("k3s_server_location, or data-dir, must be an absolute path below /")

    external = bool(effective.get("datastore-endpoint"))
    if role == "server" and not external and str(given.get("use_external_database")).lower() in ("true", "yes", "1"):
        raise SettingError("use_external_database needs datastore-endpoint in server_config_yaml or extra_server_args")
    version = str(given.get("skiff_version") or "")
    if not version and "+skiff" in str(given.get("k3s_version")):
        version = given["k3s_version"]
    elif given.get("k3s_version"):
        warnings.append("k3s_version has no effect: skiff_version, or else the source, chooses the release")

    port_number("api_port", given["api_port"])
    registries = given.get("registries_config_yaml")
    cidrs = items(effective.get("cluster-cidr") or given.get("cluster_cidr") or "10.42.0.0/16")
    cidrs += items(effective.get("service-cidr") or given.get("service_cidr") or "10.43.0.0/16")
    try:
        cidrs = [str(ipaddress.ip_network(cidr, strict=False)) for cidr in cidrs]
    except ValueError:
        raise SettingError("cluster-cidr and service-cidr must be lists of CIDRs") from None
    return {
        "warnings": warnings,
        "role": role,
        "config": config,
        "arguments": arguments,
        "service_env": service_env,
        "install_env": install_env | {"INSTALL_SKIFF_SYSTEMD_DIR": given["systemd_dir"]},
        "registries": None if registries is None else mapping("registries_config_yaml", registries),
        "own_token": "token" in effective or "token-file" in effective,
        "external": external,
        "version": version,
        "data_dir": data_dir,
        "bin_dir": install_env.get("INSTALL_SKIFF_BIN_DIR", install_env.get("INSTALL_K3S_BIN_DIR", "/usr/local/bin")),
        "port": port_number("https-listen-port", effective.get("https-listen-port", 6443)),
        "bind_address": effective.get("bind-address"),
        "cidrs": cidrs,
        "addresses": items(effective.get("node-ip")) + items(effective.get("node-external-ip")),
        "interface": str(effective.get("flannel-iface", "")).replace("-", "_"),
        "pod_network": effective.get("flannel-backend") != "none",
    }


def settings(given: Json, role: str) -> Json:
    """A host's variables, checked. A mistake is returned as `error`, since the calling task hides its output."""
    try:
        return read_settings(given, role) | {"error": ""}
    except SettingError as error:
        return {"error": str(error)}


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def plan(node: Json, host: Json, release: str, endpoint: str, join: str, token: str) -> Json:
    """The files that differ on a host, and whether its service must be installed and started again."""
    config = json.loads(json.dumps(node["config"], default=str))
    arguments, files = list(node["arguments"]), {}
    if node["role"] == "server":
        san = str(endpoint).strip("[]")
        config["tls-san"] = list(dict.fromkeys([*items(config.get("tls-san")), san]))
        # A flag replaces the list in the file.
        if "tls-san" in flags(arguments):
            arguments.append(f"--tls-san={san}")
    if join and not (node["role"] == "server" and node["external"]):
        config.setdefault("server", str(join))
    if token and not node["own_token"]:
        config["token-file"] = "/etc/skiff/token"
        files["/etc/skiff/token"] = f"{token.strip()}\n"
    files["/etc/skiff/config.yaml"] = yaml.safe_dump(config)
    if node["registries"] is not None:
        files["/etc/skiff/registries.yaml"] = yaml.safe_dump(json.loads(json.dumps(node["registries"], default=str)))
    if node["service_env"] or "/etc/skiff/service.env" in host["files"]:
        files["/etc/skiff/service.env"] = "".join(f"{line}\n" for line in ["# extra_service_envs", *node["service_env"]])
    stale = {path: text for path, text in files.items() if host["files"].get(path) != digest(text)}
    applied = digest(json.dumps([release, files, arguments, node["install_env"]], sort_keys=True))
    exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in node["install_env"].items())
    return {
        "files": stale,
        "applied": applied,
        "restart": bool(stale) or applied != host["applied"] or not host["running"] or not host["enabled"],
        # For the input of a shell: Ansible logs a task's environment, even with no_log.
        "prologue": f"{exports}set -- {shlex.join([node['role'], *arguments])}\n",
    }


def redact(text: str, node: Json) -> str:
    """A program's output without the values of the user's flags and variables."""
    values = [word.split("=", 1)[-1] for word in node["arguments"] if "=" in word or not word.startswith("-")]
    values += [value for name, value in node["install_env"].items() if not name.startswith("INSTALL_")]
    for value in sorted(filter(None, values), key=len, reverse=True):
        text = re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", "********", text)
    return text


def node_addresses(host: Mapping[str, Any]) -> list[str]:
    """The addresses that a host's traffic to other nodes may come from, by its hostvars."""
    facts, node = host.get("ansible_facts", {}), host.get("skiff_settings", {})
    sources = [facts.get("default_ipv4"), facts.get("default_ipv6"), facts.get(node.get("interface"), {}).get("ipv4")]
    found = []
    for text in [
        *(source.get("address") for source in sources if source),
        *node.get("addresses", []),
        host.get("ansible_host", host["inventory_hostname"]),
    ]:
        try:
            found.append(str(ipaddress.ip_address(text)))
        except ValueError:
            continue
    return found


def local_path(path: str, folders: Sequence[str]) -> str:
    """A path on the control node; a relative one is looked for in each folder."""
    candidates = [os.path.abspath(os.path.join(folder, os.path.expanduser(path))) for folder in folders]
    return next(filter(os.path.exists, candidates), candidates[-1])


def kubeconfig(admin: str, name: str, server: str, into: str = "") -> str:
    """The admin kubeconfig under a name and with a server's URL, merged into another; that one if it has it all."""
    source, before = yaml.safe_load(str(admin)), yaml.safe_load(str(into)) or {}
    name = str(name)
    merged: Json = {"apiVersion": "v1", "kind": "Config"} | before
    for kind, body in {
        "cluster": source["clusters"][0]["cluster"] | {"server": str(server)},
        "user": source["users"][0]["user"],
        "context": {"cluster": name, "user": name},
    }.items():
        entries = {entry["name"]: entry for entry in merged.get(f"{kind}s") or []}
        kept = entries.get(name, {}).get(kind, {}) if kind == "context" else {}
        merged[f"{kind}s"] = list((entries | {name: {"name": name, kind: kept | body}}).values())
    merged["current-context"] = merged.get("current-context") or name
    return into if merged == before else str(yaml.safe_dump(merged))


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        found: list[Callable[..., object]] = [settings, plan, redact, node_addresses, local_path, kubeconfig, url]
        return {function.__name__: function for function in found}
