"""K3s's formats, written from its source: keys, bootstrap data, kine's table, its unit and its packaged objects."""

import base64
import hashlib
import json
import os
import subprocess

TOKEN = "the-server-token"
AGENT_TOKEN = 'for,"agents"'
NODE_PASSWORD = "0123456789abcdef0123456789abcdef"
CAS = {
    "ServerCA": "server-ca",
    "ClientCA": "client-ca",
    "RequestHeaderCA": "request-header-ca",
    "ETCDServerCA": "etcd/server-ca",
    "ETCDPeerCA": "etcd/peer-ca",
}
COLUMNS = "created integer, deleted integer, create_revision bigint, prev_revision bigint, lease integer"


def b64(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def openssl(line, cwd=None, data=None):
    return subprocess.run(
        ["openssl", *line.split()], cwd=cwd, input=data, check=True, capture_output=True
    ).stdout


def write_credentials(server):
    """Fills server/tls and server/cred, and returns the full server and agent tokens."""
    tls = server / "tls"
    (tls / "etcd").mkdir(parents=True)
    for name in [*CAS.values(), "admin", "serving"]:
        openssl(f"ecparam -name prime256v1 -genkey -noout -out {name}.key", tls)
    for field, name in CAS.items():
        openssl(
            f"req -x509 -key {name}.key -out {name}.crt -days 3650 -subj /CN=k3s-{field}@1 "
            "-addext keyUsage=critical,digitalSignature,keyCertSign",
            tls,
        )
    for name, ca, subject, extensions in [
        (
            "admin",
            "client-ca",
            "/O=system:masters/CN=system:admin",
            "extendedKeyUsage=clientAuth",
        ),
        ("serving", "server-ca", "/CN=k3s", "subjectAltName=IP:127.0.0.1"),
    ]:
        openssl(
            f"req -x509 -key {name}.key -out {name}.crt -CA {ca}.crt -CAkey {ca}.key -subj {subject} "
            f"-addext basicConstraints=CA:FALSE -addext {extensions}",
            tls,
        )
    openssl("genrsa -traditional -out service.key 2048", tls)
    quoted = AGENT_TOKEN.replace('"', '""')
    write(
        server / "cred/passwd",
        f'"{quoted}",node,node,k3s:agent\n{TOKEN},server,server,k3s:server\n',
    )
    providers = [
        {"aescbc": {"keys": [{"name": "aescbckey", "secret": b64(os.urandom(32))}]}},
        {"identity": {}},
    ]
    config = {
        "kind": "EncryptionConfiguration",
        "apiVersion": "apiserver.config.k8s.io/v1",
    }
    config["resources"] = [{"resources": ["secrets"], "providers": providers}]
    write(server / "cred/encryption-config.json", json.dumps(config))
    prefix = "K10" + hashlib.sha256((tls / "server-ca.crt").read_bytes()).hexdigest()
    write(server / "token", f"{prefix}::server:{TOKEN}\n")
    return f"{prefix}::server:{TOKEN}", f"{prefix}::node:{AGENT_TOKEN}"


def aes_gcm(key, nonce, text):
    """NIST SP 800-38D on openssl's AES, whose `enc` has no authenticated modes."""
    blocks = openssl(
        f"enc -aes-256-ecb -nopad -K {key.hex()}", data=bytes(16) + nonce + b"\0\0\0\1"
    )
    sealed = openssl(
        f"enc -aes-256-ctr -K {key.hex()} -iv {nonce.hex()}00000002", data=text
    )
    hashed, tag = (
        sealed + bytes(-len(sealed) % 16) + (8 * len(sealed)).to_bytes(16, "big"),
        0,
    )
    for at in range(0, len(hashed), 16):
        left, right, tag = (
            tag ^ int.from_bytes(hashed[at : at + 16], "big"),
            int.from_bytes(blocks[:16], "big"),
            0,
        )
        for bit in range(127, -1, -1):
            tag ^= right * (left >> bit & 1)
            right = right >> 1 ^ (0xE1 << 120) * (right & 1)
    return sealed + (tag ^ int.from_bytes(blocks[16:], "big")).to_bytes(16, "big")


def bootstrap_record(server):
    paths = {"ServiceKey": "tls/service.key", "PasswdFile": "cred/passwd"}
    paths["EncryptionConfig"] = "cred/encryption-config.json"
    for field, name in CAS.items():
        paths |= {field: f"tls/{name}.crt", f"{field}Key": f"tls/{name}.key"}
    files = {
        field: {
            "Timestamp": "2026-01-01T00:00:00Z",
            "Content": b64((server / path).read_bytes()),
        }
        for field, path in paths.items()
    }
    salt, nonce = os.urandom(8).hex(), os.urandom(12)
    key = hashlib.pbkdf2_hmac("sha1", TOKEN.encode(), salt.encode(), 4096, 32)
    sealed = nonce + aes_gcm(key, nonce, json.dumps(files).encode())
    return "/bootstrap/" + hashlib.sha256(TOKEN.encode()).hexdigest()[
        :12
    ], f"{salt}:{b64(sealed)}"


def node_password_hash():
    salt = b"\xff\x00" + os.urandom(6)
    key = hashlib.scrypt(
        NODE_PASSWORD.encode(), salt=salt, n=1 << 15, r=8, p=1, maxmem=1 << 26, dklen=64
    )
    return f"$1:{salt.hex()}:15:8:1:{b64(key).rstrip('=')}"


def kine_rows(pairs):
    """etcd's pairs as rows of kine's table, after a compaction at the newest revision."""
    pairs = sorted(
        (pair for pair in pairs if pair["key"] != b64("compact_rev_key")),
        key=lambda p: p["mod_revision"],
    )
    rows = [(1, "compact_rev_key", 1, 0, 0, pairs[-1]["mod_revision"], 0, b"")]
    for pair in pairs:
        is_new, name = pair["version"] == 1, base64.b64decode(pair["key"]).decode()
        created = 0 if is_new else pair["create_revision"]
        ttl = 3600 if pair.get("lease") else 0
        rows.append(
            (
                pair["mod_revision"],
                name,
                int(is_new),
                0,
                created,
                created,
                ttl,
                base64.b64decode(pair["value"]),
            )
        )
    return rows


def write_unit(etc, name, arguments, variables):
    """As the install script does."""
    unit = etc / f"{name}.service"
    lines = "".join(f"\t'{argument}' \\\n" for argument in arguments[1:])
    write(
        unit,
        f"[Service]\nEnvironmentFile=-{unit}.env\nExecStart=/usr/local/bin/k3s \\\n  {arguments[0]} \\\n{lines}\n",
    )
    write(
        etc / f"{name}.service.env",
        "".join(f"{key}='{value}'\n" for key, value in variables.items()),
    )
    return unit


def owned_by(addon):
    prefix = "objectset.rio.cattle.io/owner"
    return {
        "annotations": {
            f"{prefix}-gvk": "k3s.cattle.io/v1, Kind=Addon",
            f"{prefix}-name": addon,
        }
    }
