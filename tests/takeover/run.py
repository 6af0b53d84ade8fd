"""`skiff takeover` of what a real kube-apiserver wrote into a real etcd, laid out as K3s does on each datastore.

tests/server/k3s.rs runs this in a network namespace, with the programs' paths in the environment.
"""

import contextlib
import hashlib
import json
import os
import shutil
import sqlite3
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
import zipfile
from pathlib import Path

import k3s
import objects
from objects import APPS, CORE, SHOP, WIDGETS

# Kept if the test fails.
ROOT = Path(tempfile.mkdtemp(prefix="skiff-takeover-"))
K3S = ROOT / "k3s"
SERVER, ETC = K3S / "data/server", K3S / "etc"
ETCDCTL = Path(os.environ["ETCDCTL"])
SKIFF = os.environ["SKIFF"]
ISSUER = "https://kubernetes.default.svc.cluster.local"
MANIFEST = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: from-manifest, namespace: default}\n"


def until(what, condition):
    deadline = time.monotonic() + 150
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return result


@contextlib.contextmanager
def running(name, *command):
    """Yields a wait for a condition or a text in the log. The process ends as in a power cut."""
    log = ROOT / f"{name}.log"
    with log.open("w") as file:
        process = subprocess.Popen(command, stdout=file, stderr=file)

    def wait(wanted):
        def holds():
            has_ended = process.poll() is not None
            result = wanted in log.read_text() if isinstance(wanted, str) else wanted()
            assert result or not has_ended, f"{name} has ended"
            return result

        until(f"{name}: {wanted}", holds)

    try:
        yield wait
    except BaseException:
        print(f"{name}:", log.read_text()[-4000:], file=sys.stderr)
        raise
    finally:
        process.kill()
        process.wait()


def run(*command, data=None):
    done = subprocess.run(
        command, input=data, check=False, capture_output=True, text=True
    )
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


def call(path, method="GET", body=None, token=None):
    """A request with the CA of K3s's kubeconfig, and its client certificate or a token."""
    context = ssl.create_default_context(cafile=SERVER / "tls/server-ca.crt")
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    else:
        context.load_cert_chain(SERVER / "tls/admin.crt", SERVER / "tls/admin.key")
    request = urllib.request.Request(
        f"https://127.0.0.1:6443{path}",
        body and json.dumps(body).encode(),
        headers,
        method=method,
    )
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    )
    try:
        with opener.open(request, timeout=60) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def api(path, method="GET", body=None, token=None):
    code, text = call(path, method, body, token)
    assert code in (200, 201), (method, path, code, text)
    return json.loads(text)


def create(pairs):
    for path, body in pairs:
        api(path, "POST", body)
    return [f"{path}/{body['metadata']['name']}" for path, body in pairs]


def psql(database, sql):
    place = [
        "-h",
        os.environ["POSTGRES_SOCKET"],
        "-p",
        os.environ["POSTGRES_PORT"],
        "-U",
        "postgres",
    ]
    return run(
        "env",
        "PGPASSWORD=postgres",
        os.environ["PSQL"],
        *place,
        "-qAtv",
        "ON_ERROR_STOP=1",
        database,
        data=sql,
    )


def postgres_url(database):
    return f"postgres://postgres:postgres@/{database}?host={os.environ['POSTGRES_SOCKET']}&port={os.environ['POSTGRES_PORT']}"


def checksums():
    return {
        path: hashlib.sha256(path.read_bytes()).digest()
        for path in K3S.rglob("*")
        if path.is_file()
    }


def takeover_command(name, *flags, etc=ETC):
    own = ["--data-dir", ROOT / name / "data", "--config", ROOT / name / "config.yaml"]
    return [
        SKIFF,
        "takeover",
        *own,
        "--k3s-config",
        etc / "k3s/config.yaml",
        "--k3s-unit",
        etc / "k3s.service",
        *flags,
    ]


def refused(command, text):
    done = subprocess.run(
        command, check=False, capture_output=True, text=True, timeout=150
    )
    assert done.returncode == 1 and text in done.stderr, (command, done)


def server_command(name):
    quiet = ["--disable-agent", "--disable-controller-manager", "--disable-scheduler"]
    return [SKIFF, "server", "--config", ROOT / name / "config.yaml", *quiet]


class Upstream:
    """Runs etcd and kube-apiserver with K3s's keys, and keeps what they answered and stored."""

    def __init__(self):
        self.server_token, self.agent_token = k3s.write_credentials(SERVER)
        k3s.write(
            ETC / "k3s/config.yaml",
            f"data-dir: {SERVER.parent}\ncluster-init: true\ntls-san: [a.example]\n",
        )
        k3s.write(ETC / "k3s/config.yaml.d/1.yaml", "\ufefftls-san+: [b.example]\r\n")
        k3s.write(ETC / "k3s/registries.yaml", "mirrors: {}\n")
        k3s.write(ETC / "node/password", "that-of-the-server\n")
        k3s.write_unit(
            ETC,
            "k3s",
            ["server", "--disable", "traefik", "--node-label=a=b"],
            {"K3S_NODE_NAME": "one"},
        )
        k3s.write(SERVER / "manifests/mine.yaml", MANIFEST)
        k3s.write(SERVER / "manifests/ccm.yaml", MANIFEST)
        # The long interval leaves the last writes in the WAL alone.
        etcd = [
            ETCDCTL.with_name("etcd"),
            "--data-dir",
            SERVER / "db/etcd",
            "--backend-batch-interval=1h",
        ]
        with running("etcd", *etcd) as wait:
            wait("ready to serve client requests")
            run(ETCDCTL, "put", *k3s.bootstrap_record(SERVER))
            self.write_objects()
            run(ETCDCTL, "snapshot", "save", ROOT / "snapshot")
            self.rows = k3s.kine_rows(
                json.loads(run(ETCDCTL, "get", "", "--prefix", "-w", "json"))["kvs"]
            )
            assert all(
                row[7].startswith(b"k8s:enc:aescbc:")
                for row in self.rows
                if "/secrets/" in row[1]
            )
            late = objects.named(
                "late",
                {"namespace": "shop", "uid": "1"},
                apiVersion="v1",
                kind="ConfigMap",
            )
            run(ETCDCTL, "put", "/registry/configmaps/shop/late", json.dumps(late))
            refused(takeover_command("etcd"), "K3s is still running")
        assert (
            b"configmaps/shop/late"
            not in (SERVER / "db/etcd/member/snap/db").read_bytes()
        )

    def write_objects(self):
        tls = SERVER / "tls"
        flags = {
            "etcd-servers": "http://127.0.0.1:2379",
            "service-cluster-ip-range": "10.99.0.0/16",
            "advertise-address": "192.0.2.1",
            "authorization-mode": "Node,RBAC",
            # An expiring lease would make etcd commit its database.
            "endpoint-reconciler-type": "none",
            "tls-cert-file": tls / "serving.crt",
            "tls-private-key-file": tls / "serving.key",
            "client-ca-file": tls / "client-ca.crt",
            "service-account-issuer": ISSUER,
            "api-audiences": f"{ISSUER},k3s",
            "service-account-key-file": tls / "service.key",
            "service-account-signing-key-file": tls / "service.key",
            "encryption-provider-config": SERVER / "cred/encryption-config.json",
        }
        with running(
            "upstream",
            os.environ["KUBE_APISERVER"],
            *(f"--{k}={v}" for k, v in flags.items()),
        ) as wait:
            wait(
                lambda: (
                    call("/readyz")[0] == 200
                    and call(f"{CORE}/{objects.SYSTEM}")[0] == 200
                )
            )
            paths = create(objects.users())
            wait(lambda: call(WIDGETS)[0] == 200)
            paths += create([(WIDGETS, objects.widget("one", 3))])
            staying, going = objects.of_k3s()
            create(staying)
            self.gone = create(going)
            request = f"{CORE}/{SHOP}/serviceaccounts/default/token"
            self.account_token = api(request, "POST", {"spec": {}})["status"]["token"]
            self.objects = {path: api(path) for path in paths}

    def check(self, name):
        """Every object reads as it did upstream and can be written; the old credentials work."""
        assert (
            ROOT / name / "data/server/token"
        ).read_text().strip() == self.server_token
        for path, before in self.objects.items():
            until(path, lambda path=path: call(path)[0] == 200)
            assert api(path) == before, (path, api(path), before)
        api(f"{CORE}/{SHOP}/secrets/card", token=self.account_token)
        for path, before in self.objects.items():
            labels = before["metadata"].get("labels", {}) | {"written": "again"}
            after = api(
                path,
                "PUT",
                before | {"metadata": before["metadata"] | {"labels": labels}},
            )
            assert after | {"metadata": None} == before | {"metadata": None}, (
                path,
                after,
                before,
            )
        assert call(WIDGETS, "POST", objects.widget("large", 99))[0] == 422
        assert (
            call(
                f"{CORE}/{SHOP}/services",
                "POST",
                objects.node_port("taken", nodePort=30080),
            )[0]
            == 422
        )
        assert api(f"{CORE}/{SHOP}/services", "POST", objects.node_port("new"))["spec"][
            "clusterIP"
        ].startswith("10.99.")
        assert [call(path)[0] for path in self.gone] == [404] * len(self.gone)
        assert api(f"{CORE}/nodes/old-server")["metadata"]["finalizers"] == [
            "example.com/mine"
        ]
        assert not api(f"{CORE}/{SHOP}/services/lb")["metadata"].get("finalizers")
        assert api(f"{APPS}/{SHOP}/statefulsets")["items"]


@contextlib.contextmanager
def taken_over(upstream, name, *flags, etc=ETC):
    before = checksums()
    output = run(*takeover_command(name, *flags, etc=etc))
    assert k3s.TOKEN not in output and checksums() == before, output
    refused(takeover_command(name, *flags, etc=etc), "already taken over")
    with running(name, *server_command(name)) as wait:
        wait("ready: other servers join")
        upstream.check(name)
        yield


def agent_joins(name, node, token, password, outcome="the node has joined"):
    etc = ROOT / name / "etc"
    k3s.write(etc / "k3s/config.yaml", f"node-name: {node}\ndata-dir: {etc}/data\n")
    k3s.write(etc / "node/password", password + "\n")
    k3s.write_unit(
        etc, "k3s", ["agent"], {"K3S_URL": "https://127.0.0.1:6443", "K3S_TOKEN": token}
    )
    run(*takeover_command(name, etc=etc))
    with running(name, SKIFF, "agent", "--config", ROOT / name / "config.yaml") as wait:
        wait(outcome)


def from_etcd(upstream):
    before = checksums()
    refused([SKIFF, "server", "--data-dir", SERVER.parent], "skiff takeover")
    refused(takeover_command("etcd", "--token=another"), "no known token decrypts")
    refused(takeover_command("etcd", "--data-dir", SERVER.parent), "must be outside")
    assert "nothing was changed" in run(*takeover_command("dry", "--dry-run"))
    assert not (ROOT / "dry").exists() and checksums() == before
    # A directory in the place of a file's temporary copy interrupts it halfway.
    (ROOT / "etcd/config.yaml.new").mkdir(parents=True)
    refused(takeover_command("etcd"), "failed to write")
    refused([SKIFF, "server", "--data-dir", ROOT / "etcd/data"], "has not finished")
    (ROOT / "etcd/config.yaml.new").rmdir()
    with taken_over(upstream, "etcd"):
        api(f"{CORE}/{SHOP}/configmaps/late")
        until(
            "the manifest",
            lambda: (
                call(f"{CORE}/namespaces/default/configmaps/from-manifest")[0] == 200
            ),
        )
        agent_joins(
            "stranger",
            "worker",
            upstream.agent_token,
            "another",
            "registered with another password",
        )
        agent_joins("worker", "worker", upstream.agent_token, k3s.NODE_PASSWORD)
        agent_joins("newcomer", "newcomer", objects.BOOTSTRAP_TOKEN, "new")
        stored = run(
            "sh",
            "-c",
            f". {ROOT}/etcd/data/server/etcdctl.env; {ETCDCTL} get --prefix /registry/secrets/ | tr -cd ' -~'",
        )
        assert (
            "k8s:enc:aesgcm:" in stored
            and "in-the-clear" not in stored
            and "token-secret" not in stored
        )
    config = (ROOT / "etcd/config.yaml").read_text()
    for text in [
        '["a.example","b.example","lb.example"]',
        '["traefik"]',
        '["a=b"]',
        '"one"',
        "disable-network-policy: false",
        objects.STORAGE,
    ]:
        assert text in config, config
    assert (ROOT / "etcd/data/node/password").read_text() == "that-of-the-server\n"
    assert (ROOT / "etcd/registries.yaml").exists() and not (
        ROOT / "etcd/data/server/manifests/ccm.yaml"
    ).exists()
    shutil.rmtree(SERVER / "db/etcd")


def from_sqlite(upstream):
    live = ROOT / "live/state.db"
    live.parent.mkdir()
    with contextlib.closing(sqlite3.connect(live)) as database:
        database.executescript(f"""pragma journal_mode = wal; pragma wal_autocheckpoint = 0;
            create table kine (id integer primary key autoincrement, name integer, {k3s.COLUMNS}, value blob, old_value blob)""")
        database.executemany(
            "insert into kine values (?, ?, ?, ?, ?, ?, ?, ?, null)", upstream.rows
        )
        database.commit()
        refused(takeover_command("sqlite", "--from", live), "K3s is still running")
        # What a killed K3s leaves: all rows are in the WAL.
        run("cp", *live.parent.iterdir(), SERVER / "db")
    with taken_over(upstream, "sqlite"):
        pass


def from_postgres(upstream):
    psql("postgres", "create database k3s")
    rows = ",".join(
        f"({str(row[:7])[1:-1]}, '\\x{row[7].hex()}')" for row in upstream.rows
    )
    table = f'id bigserial primary key, name text collate "C", {k3s.COLUMNS}, value bytea, old_value bytea'
    psql("k3s", f"create table kine ({table}); insert into kine values {rows}")
    state = "select md5(string_agg(kine::text, '' order by id)), (select count(*) from pg_class) from kine"
    before = psql("k3s", state)
    k3s.write(
        ETC / "k3s/config.yaml.d/2.yaml",
        f"datastore-endpoint: {json.dumps(postgres_url('k3s'))}\n",
    )
    refused(
        takeover_command(
            "postgres",
            "--from",
            ROOT / "snapshot",
            "--datastore-endpoint",
            postgres_url("k3s"),
        ),
        "not empty",
    )
    with taken_over(
        upstream, "postgres", "--datastore-endpoint", postgres_url("skiff")
    ):
        assert (
            psql("k3s", state) == before
            and psql("skiff", "select count(*) > 0 from kine") == "t\n"
        )


def from_snapshot(upstream):
    """On a new host, with nothing but the token."""
    archive, etc = K3S / "on-demand-one-1767225600.zip", ROOT / "new-host"
    with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as file:
        file.write(ROOT / "snapshot", archive.stem)
    get = [SKIFF, "etcd-snapshot", "get", archive, "--data-dir", etc, "-n", "shop"]
    assert "serviceaccount/default" in run(*get, f"--etcd-token={k3s.TOKEN}")
    get += ["secret/card", "-o", "json", "--show-secrets"]
    refused(get, "encrypted with a key that is missing")
    card = json.loads(run(*get, f"--etcd-token={k3s.TOKEN}"))
    assert card["data"] == {"number": k3s.b64("4111-in-the-clear")}
    k3s.write(etc / "k3s/config.yaml", f"data-dir: {etc}/data\n")
    k3s.write_unit(etc, "k3s", ["server"], {})
    with taken_over(
        upstream, "zip", "--from", archive, "--token-file", SERVER / "token", etc=etc
    ):
        pass


if __name__ == "__main__":
    os.chdir(ROOT)
    written = Upstream()
    for step in [from_etcd, from_sqlite, from_postgres, from_snapshot]:
        step(written)
    shutil.rmtree(ROOT)
