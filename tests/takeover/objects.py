"""The objects that kube-apiserver is given: a user's, and those of K3s's components."""

import json

import k3s

SHOP, SYSTEM = "namespaces/shop", "namespaces/kube-system"
CORE, APPS = "/api/v1", "/apis/apps/v1"
WIDGETS = f"/apis/example.com/v1/{SHOP}/widgets"
BOOTSTRAP_TOKEN = "abcdef.0123456789abcdef"
STORAGE = "/srv/k3s/storage"

POD = {
    "containers": [
        {
            "name": "main",
            "image": "example.invalid/shop:1",
            "ports": [{"containerPort": 80}],
        }
    ]
}
WORKLOAD = {
    "selector": {"matchLabels": {"app": "shop"}},
    "template": {"metadata": {"labels": {"app": "shop"}}, "spec": POD},
}
CLAIM = {
    "accessModes": ["ReadWriteOnce"],
    "resources": {"requests": {"storage": "1Gi"}},
}
STATEFUL_SET = WORKLOAD | {
    "serviceName": "db",
    "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM}],
}
SIZE = {"type": "object", "properties": {"size": {"type": "integer", "maximum": 10}}}
CRD = {
    "group": "example.com",
    "scope": "Namespaced",
    "names": {"plural": "widgets", "kind": "Widget"},
    "versions": [
        {
            "name": "v1",
            "served": True,
            "storage": True,
            "subresources": {"status": {}},
            "schema": {
                "openAPIV3Schema": {
                    "type": "object",
                    "properties": {"spec": SIZE, "status": SIZE},
                }
            },
        }
    ],
}


def named(name, metadata=None, **fields):
    return {"metadata": {"name": name} | (metadata or {}), **fields}


def widget(name, size):
    return named(name, apiVersion="example.com/v1", kind="Widget", spec={"size": size})


def node_port(name, **port):
    return named(name, spec={"type": "NodePort", "ports": [{"port": 80, **port}]})


def users():
    volume = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "hostPath": {"path": f"{STORAGE}/a"},
    }
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"}
    rbac = f"/apis/rbac.authorization.k8s.io/v1/{SHOP}"
    return [
        (f"{CORE}/namespaces", named("shop")),
        (
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            named("widgets.example.com", spec=CRD),
        ),
        (f"{CORE}/{SHOP}/serviceaccounts", named("default")),
        (
            f"{CORE}/{SHOP}/secrets",
            named("card", stringData={"number": "4111-in-the-clear"}),
        ),
        (
            f"{CORE}/{SHOP}/configmaps",
            named("prices", data={"tea": "3"}, binaryData={"logo": "AP8="}),
        ),
        (f"{CORE}/{SHOP}/services", node_port("front", nodePort=30080)),
        (f"{CORE}/{SHOP}/pods", named("web", spec=POD)),
        (f"{CORE}/persistentvolumes", named("pvc-1", spec=volume)),
        (f"{CORE}/{SHOP}/persistentvolumeclaims", named("data", spec=CLAIM)),
        (f"{APPS}/{SHOP}/statefulsets", named("db", spec=STATEFUL_SET)),
        (f"{APPS}/{SHOP}/deployments", named("web", spec=WORKLOAD)),
        (
            f"{rbac}/roles",
            named(
                "reader",
                rules=[{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}],
            ),
        ),
        (
            f"{rbac}/rolebindings",
            named(
                "reader",
                roleRef=role,
                subjects=[{"kind": "ServiceAccount", "name": "default"}],
            ),
        ),
    ]


def of_k3s():
    """Those that stay or change, and those that must go."""
    server = {
        "labels": {"node-role.kubernetes.io/control-plane": "true"},
        "annotations": {
            "k3s.io/node-args": json.dumps(
                [
                    "server",
                    "--service-cidr",
                    "10.99.0.0/16",
                    "--disable-network-policy",
                    "false",
                ]
            )
        },
        "finalizers": ["wrangler.cattle.io/node", "example.com/mine"],
    }
    token = dict(
        zip(["token-id", "token-secret"], BOOTSTRAP_TOKEN.split("."), strict=True)
    )
    token["usage-bootstrap-authentication"] = "true"
    balancer = {"finalizers": ["service.kubernetes.io/load-balancer-cleanup"]}
    served = {
        f"svccontroller.k3s.cattle.io/{key}": value
        for key, value in [("svcname", "lb"), ("svcnamespace", "shop")]
    }
    paths = json.dumps(
        {
            "nodePathMap": [
                {"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": [STORAGE]}
            ]
        }
    )
    secrets = f"{CORE}/{SYSTEM}/secrets"
    addons = {"group": "k3s.cattle.io", "names": {"plural": "addons", "kind": "Addon"}}
    staying = [
        (f"{CORE}/nodes", named("old-server", server)),
        # Skiff changes its schema at the first start.
        (
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            named("addons.k3s.cattle.io", spec=CRD | addons),
        ),
        (
            f"{CORE}/{SHOP}/services",
            named(
                "lb", balancer, spec={"type": "LoadBalancer", "ports": [{"port": 80}]}
            ),
        ),
        (
            secrets,
            named(
                "worker.node-password.k3s",
                stringData={"hash": k3s.node_password_hash()},
            ),
        ),
        (
            secrets,
            named(
                "bootstrap-token-abcdef",
                type="bootstrap.kubernetes.io/token",
                stringData=token,
            ),
        ),
        (
            secrets,
            named(
                "k3s-serving",
                {"annotations": {"listener.cattle.io/cn-lb.example": "lb.example"}},
            ),
        ),
        (
            f"{CORE}/{SYSTEM}/configmaps",
            named(
                "local-path-config",
                k3s.owned_by("local-storage"),
                data={"config.json": paths},
            ),
        ),
    ]
    going = [
        (
            f"{APPS}/{SYSTEM}/deployments",
            named("coredns", k3s.owned_by("coredns"), spec=WORKLOAD),
        ),
        (
            f"{APPS}/{SYSTEM}/daemonsets",
            named("svclb-lb-1", {"labels": served}, spec=WORKLOAD),
        ),
        (
            f"{CORE}/{SYSTEM}/services",
            named(
                "metrics-server",
                k3s.owned_by("metrics-server-service"),
                spec={"ports": [{"port": 443}]},
            ),
        ),
    ]
    return staying, going
