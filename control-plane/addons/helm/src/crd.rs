//! The CRDs of HelmChart and HelmChartConfig. Upstream: `pkg/crds`.

use std::sync::Arc;

use serde_json::{Map, Value, json};
use skiff_kube::{Error, Loopback, Resource};

use crate::NAME;
use crate::types::{HelmChart, HelmChartConfig};

pub(crate) async fn install(client: &Arc<dyn Loopback>) -> Result<(), Error> {
    let (chart, config) = (chart(), config());
    let install = |crd, kind| skiff_kube::crd::install(client, NAME, crd, (HelmChart::API_VERSION, kind));
    tokio::try_join!(install(&chart, HelmChart::KIND), install(&config, HelmChartConfig::KIND)).map(drop)
}

fn field(r#type: &str, description: &str) -> Value {
    json!({ "type": r#type, "description": description })
}

fn string(description: &str) -> Value {
    field("string", description)
}

fn boolean(description: &str) -> Value {
    field("boolean", description)
}

fn with(mut schema: Value, keyword: &str, value: Value) -> Value {
    schema[keyword] = value;
    schema
}

fn object<'a>(description: &str, fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    let properties: Map<_, _> = fields.into_iter().map(|(name, schema)| (name.to_owned(), schema)).collect();
    with(field("object", description), "properties", properties.into())
}

fn array(description: &str, items: Value) -> Value {
    with(field("array", description), "items", items)
}

fn schemaless(schema: Value) -> Value {
    with(schema, "x-kubernetes-preserve-unknown-fields", true.into())
}

fn reference(description: &str) -> Value {
    object(description, [("name", string("Its name, in the namespace of the HelmChart."))])
}

fn overridable() -> [(&'static str, Value); 6] {
    let secret = [
        ("name", string("Its name, in the namespace of the HelmChart.")),
        ("keys", array("The keys that hold values files, in order.", json!({ "type": "string" }))),
        ("ignoreUpdates", boolean("The Secret is optional, and a change to it starts no upgrade.")),
    ];
    let policy = string("What follows a failed install or upgrade; reinstall by default.");
    let server_side = string("Whether helm uses server-side apply; auto by default.");
    [
        ("valuesContent", string("Values, as YAML text.")),
        ("values", schemaless(json!({ "description": "Values. They override valuesContent." }))),
        ("valuesSecrets", array("Values from Secrets. They override values.", object("A Secret.", secret))),
        ("failurePolicy", with(policy, "enum", json!(["abort", "reinstall", "retry"]))),
        ("serverSide", with(server_side, "enum", json!(["true", "false", "auto"]))),
        ("forceConflicts", boolean("Server-side apply takes fields from other managers.")),
    ]
}

fn chart() -> Value {
    let set = field("object", "Single values by their paths, as with --set. They override all others.");
    let driver = json!({
        "type": "string",
        "description": "Where helm stores the release.",
        "enum": ["secret", "configmap"],
        "default": "secret",
        "x-kubernetes-validations": [{ "rule": "self == oldSelf", "message": "driver is immutable" }],
    });
    let limit = field("integer", "How often a failed Job is retried; 1000 by default.");
    let spec = [
        ("chart", string("A name in repo, the URL of an archive, or an oci:// reference.")),
        ("chartContent", string("A chart archive in base64. It overrides chart.")),
        ("repo", string("The URL of a chart repository.")),
        ("version", string("The chart's version, or a range; the newest by default.")),
        ("repoCA", string("CA certificates in PEM for downloading the chart.")),
        ("repoCAConfigMap", reference("A ConfigMap with more such certificates.")),
        ("authSecret", reference("A Secret for repo: username and password, or tls.crt and tls.key.")),
        ("authPassCredentials", boolean("Sends the credentials to other hosts than that of repo too.")),
        ("dockerRegistrySecret", reference("A Secret with a .dockerconfigjson for an OCI registry.")),
        ("insecureSkipTLSVerify", boolean("Downloads the chart without verifying certificates.")),
        ("plainHTTP", boolean("Reaches an OCI registry without TLS.")),
        ("targetNamespace", string("The namespace of the release; that of the HelmChart by default.")),
        ("createNamespace", boolean("Creates the target namespace.")),
        ("takeOwnership", boolean("Adopts existing objects that are not of this release.")),
        ("set", with(set, "additionalProperties", json!({ "x-kubernetes-int-or-string": true }))),
        ("helmVersion", string("Deprecated. Empty or v3.")),
        ("timeout", string("How long helm waits for one operation, such as a hook; 5m by default.")),
        ("driver", driver),
        ("bootstrap", boolean("Runs on a server's host network, even if the node is not ready.")),
        ("jobImage", string("The image of the Job, with Helm 4 at /usr/bin/helm.")),
        ("backOffLimit", with(limit, "format", "int32".into())),
        ("podSecurityContext", schemaless(field("object", "Replaces the securityContext of the pod."))),
        ("securityContext", schemaless(field("object", "Replaces that of its containers."))),
    ];
    let condition = [
        ("type", string("JobCreated, Failed or Ready.")),
        ("status", string("True or False.")),
        ("reason", string("The cause, in short.")),
        ("message", string("The cause in full, such as helm's error.")),
    ];
    let condition = with(object("A condition.", condition), "required", json!(["type", "status"]));
    let status = [
        ("jobName", string("The Job that runs helm.")),
        ("conditions", array("The state of the last attempt.", condition)),
        ("observedGeneration", field("integer", "The generation that this status is about.")),
        ("configHash", string("The hash of the configuration that this status is about.")),
        ("failures", field("integer", "How many attempts with it have failed.")),
    ];
    let schema = [
        ("spec", object("The chart and its values.", spec.into_iter().chain(overridable()))),
        ("status", object("What became of it.", status)),
    ];
    let column = |name, r#type, path| json!({ "name": name, "type": r#type, "jsonPath": path });
    let mut crd = crd::<HelmChart>("hc", object("A Helm release of the same name.", schema));
    let version = &mut crd["spec"]["versions"][0];
    version["subresources"] = json!({ "status": {} });
    version["additionalPrinterColumns"] = json!([
        column("Repo", "string", ".spec.repo"),
        column("Chart", "string", ".spec.chart"),
        column("Version", "string", ".spec.version"),
        column("TargetNamespace", "string", ".spec.targetNamespace"),
        column("Bootstrap", "boolean", ".spec.bootstrap"),
        column("Failed", "string", ".status.conditions[?(@.type=='Failed')].status"),
        with(column("Job", "string", ".status.jobName"), "priority", 10.into()),
    ]);
    crd
}

fn config() -> Value {
    let spec = object("What overrides the HelmChart's, except its set.", overridable());
    crd::<HelmChartConfig>("hcc", object("Settings for the HelmChart of the same name.", [("spec", spec)]))
}

fn crd<K: Resource>(short_name: &str, schema: Value) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{}.{}", K::URL_PATH_SEGMENT, K::GROUP) },
        "spec": {
            "group": K::GROUP,
            "scope": "Namespaced",
            "names": {
                "kind": K::KIND,
                "listKind": format!("{}List", K::KIND),
                "plural": K::URL_PATH_SEGMENT,
                "singular": K::KIND.to_lowercase(),
                "shortNames": [short_name],
            },
            "versions": [
                { "name": K::VERSION, "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } },
            ],
        },
    })
}
