//! `skiff cluster policy`. Upstream: `cli/cmds/policy_*.go`.

use clap::{Args, Subcommand};
use skiff_console::table;
use skiff_kube::meta::{DeleteOptions, ObjectMeta};
use skiff_kube::{Object, Selector};
use skiff_nested::api::{Mode, VirtualClusterPolicy};
use skiff_nested::manage::Host;
use skiff_nested::manage::policy::{Existing, bind, bound_namespaces, ensure_namespace};
use skiff_nested::names::POLICY_LABEL;

use super::host::HostArgs;
use super::{Failure, MetadataArgs};

#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Create a policy, and bind namespaces to it
    Create(CreateArgs),
    /// List policies
    List(HostArgs),
    /// Delete a policy, and release its namespaces
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Name of the policy
    name: String,
    /// The one mode that it allows: shared or virtual
    #[arg(long, default_value = "shared", value_parser = super::mode)]
    mode: Mode,
    /// Namespaces to bind to it, which are created if needed. Repeatable
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    namespace: Vec<String>,
    /// Also bind those that have another policy
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    metadata: MetadataArgs,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// Name of the policy
    name: String,
    #[command(flatten)]
    host: HostArgs,
}

pub(super) async fn run(command: PolicyCommand) -> Result<(), Failure> {
    match command {
        PolicyCommand::Create(args) => create(args).await,
        PolicyCommand::List(args) => list(&args.connect().await?).await,
        PolicyCommand::Delete(args) => delete(&args.host.connect().await?, &args.name).await,
    }
}

async fn create(args: CreateArgs) -> Result<(), Failure> {
    let host = args.host.connect().await?;
    let api = host.api::<VirtualClusterPolicy>("");
    let mut metadata = ObjectMeta { name: Some(args.name.clone()), ..ObjectMeta::default() };
    args.metadata.add_to(&mut metadata);
    match api.create(&VirtualClusterPolicy::new(metadata, args.mode)).await {
        Err(error)
            if error.is_already_exists() && api.get(&args.name).await?.spec()?.allowed_mode == args.mode =>
        {
            eprintln!("the policy {} exists already", args.name);
        }
        created => eprintln!("created the policy {}", created?.name()),
    }
    let existing = if args.overwrite { Existing::Overwrite } else { Existing::Bind };
    for namespace in &args.namespace {
        ensure_namespace(&host, namespace, Some(&args.name), existing).await?;
        eprintln!("bound the namespace {namespace}");
    }
    Ok(())
}

async fn list(host: &Host) -> Result<(), Failure> {
    let namespaces = bound_namespaces(host).await?;
    let mut rows = vec![["NAME", "MODE", "NAMESPACES"].map(str::to_owned)];
    for policy in host.api::<VirtualClusterPolicy>("").list(&Selector::default()).await?.items {
        let bound =
            namespaces.iter().filter(|namespace| namespace.label(POLICY_LABEL) == Some(policy.name()));
        let bound = bound.map(Object::name).collect::<Vec<_>>().join(",");
        rows.push(
            [policy.name(), policy.spec().map_or("", |spec| spec.allowed_mode.as_str()), &bound]
                .map(str::to_owned),
        );
    }
    print!("{}", table::aligned(&rows));
    Ok(())
}

async fn delete(host: &Host, name: &str) -> Result<(), Failure> {
    let api = host.api::<VirtualClusterPolicy>("");
    api.get(name).await?;
    // First, so that running it again finishes an interrupted deletion.
    for namespace in
        bound_namespaces(host).await?.iter().filter(|namespace| namespace.label(POLICY_LABEL) == Some(name))
    {
        bind(host, namespace, None).await?;
        eprintln!("released the namespace {}", namespace.name());
    }
    api.delete(name, &DeleteOptions::default()).await?;
    eprintln!("deleted the policy {name}");
    Ok(())
}
