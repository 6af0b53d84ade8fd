//! `skiff history restore`: reads objects from the history, shows the plan of [`skiff_restore`], and applies it.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};
use skiff_apiserver::auth::kubeconfig;
use skiff_console::{Progress, table};
use skiff_control_plane::join::ServerUrl;
use skiff_control_plane::layout::Layout;
use skiff_history::text::{self, printable};
use skiff_history::{Object, Point, Selector, State, redact};
use skiff_kube::{Client, HttpsClient};
use skiff_restore::{Action, Error, FIELD_MANAGER, Lookup, Plan, Query, Saved, Selection, Step};

use super::client;
use crate::cli::Settings;
use crate::util::output;

/// The most selectors that a server takes in one request.
const MAX_SELECTORS: usize = 1000;

pub(super) async fn run(settings: &Settings, args: &[String]) -> Result<(), String> {
    let (selector, point) = (super::selector(settings, args)?, super::point(settings)?);
    if args.is_empty() && settings.text("namespace").is_empty() {
        return Err("name what to restore: KIND/NAME, or -n NAMESPACE".to_owned());
    }
    let api = connect(settings)?;
    let (state, selection) = read(settings, selector, &point).await?;
    let plan = Plan::new(api, selection, &progress("checking")).await;
    let plan = plan.map_err(|error| printable(&format!("{error}; nothing was changed")))?;

    // The exit code is the result, also where nobody reads the output.
    let print = |page: &str| drop(output::print(page));
    let is_json = settings.text("output") == "json";
    if settings.bool("dry-run") || !plan.steps().iter().any(Step::writes) {
        print(&match is_json {
            true => json_page(settings, &state, plan.steps()),
            false => format!("{}Nothing was changed.\n", plan_page(settings, &state, plan.steps())),
        });
        return check(plan.steps(), "cannot be");
    }
    let page = plan_page(settings, &state, plan.steps());
    if is_json {
        eprint!("{page}");
    } else {
        print(&page);
    }
    if !settings.bool("yes") {
        if !std::io::stdin().is_terminal() {
            return Err(
                "there is no terminal to confirm the plan: pass --yes; nothing was changed".to_owned()
            );
        }
        if !output::confirm() {
            return Err("not confirmed; nothing was changed".to_owned());
        }
    }
    let shown: Vec<usize> = plan.steps().iter().map(|step| step.notes.len()).collect();
    let steps = plan.apply(&progress("restoring")).await;
    print(&if is_json { json_page(settings, &state, &steps) } else { result_page(&steps, &shown) });
    check(&steps, "not")
}

/// Never `KUBECONFIG`, which may be that of another cluster.
fn connect(settings: &Settings) -> Result<Arc<dyn Client>, String> {
    let file = match settings.text("kubeconfig") {
        "" => Layout::new(Path::new(settings.text("data-dir"))).kubeconfig(),
        file => PathBuf::from(file),
    };
    let config = kubeconfig::load(&[file.as_path()], None, "skiff history restore")
        .map_err(|error| format!("{error}; run this as root on a server, or pass --kubeconfig"))?;
    if config.authorization.is_some() || config.proxy_url.is_some() {
        return Err(format!("{}: only a client certificate is supported, and no proxy-url", file.display()));
    }
    let url = match settings.given("server") && settings.text("kubeconfig").is_empty() {
        true => ServerUrl::parse(settings.text("server"))
            .map_err(|problem| format!("--server: {problem}"))?
            .to_string(),
        false => config.server.to_string(),
    };
    let tls = Arc::new(config.tls);
    Ok(Arc::new(HttpsClient::new(url, Arc::new(move || tls.clone())).with_user_agent(FIELD_MANAGER)))
}

async fn read(settings: &Settings, selector: Selector, point: &Point) -> Result<(State, Selection), String> {
    let mut state = client::state(settings, std::slice::from_ref(&selector), point).await?;
    state.warnings.iter().for_each(|warning| eprintln!("Warning: {}", printable(warning)));
    let (mut objects, mut by_name) = (std::mem::take(&mut state.objects), selector.name.is_some());
    let Some(first) = objects.first() else {
        let hint = super::namespace_hint(settings, &selector);
        return Err(printable(&format!(
            "no such object at revision {} in {}{hint}",
            state.revision, state.source
        )));
    };
    if by_name
        && *point == Point::BeforeDeletion
        && let Some(contents) = deleted_with(first)
    {
        objects = client::state(settings, &[selector, contents], &state.point).await?.objects;
        by_name = false;
    }
    let read_more = async |queries: Vec<Query>| {
        look_up(settings, queries.into_iter().map(Lookup::from).collect(), &state.point).await
    };
    let mut selection = skiff_restore::select(saved(objects, &state)?, by_name, read_more).await?;
    let read_at = async |lookups: Vec<Lookup>, revision: Option<i64>| {
        look_up(settings, lookups, &revision.map_or_else(|| state.point.clone(), Point::Revision)).await
    };
    selection.add_releases(read_at).await?;
    Ok((state, selection))
}

async fn look_up(settings: &Settings, lookups: Vec<Lookup>, point: &Point) -> Result<Vec<Saved>, String> {
    let selector =
        |Lookup { kind, name, namespace, .. }: Lookup| Selector { kind: Some(kind), name, namespace };
    let (mut selectors, mut objects) = (lookups.into_iter().map(selector).collect::<Vec<_>>(), Vec::new());
    while !selectors.is_empty() {
        let (total, chunk) = (selectors.len(), selectors.len().min(MAX_SELECTORS));
        match client::state(settings, &selectors[..chunk], point).await {
            Ok(mut state) => {
                objects.extend(saved(std::mem::take(&mut state.objects), &state)?);
                selectors.drain(..chunk);
            }
            // A release's manifest can outlive one of its kinds.
            Err(error) => {
                let is_unknown =
                    |kind: String| error == printable(&skiff_history::Error::UnknownKind(kind).to_string());
                selectors.retain(|selector| !selector.kind.clone().is_some_and(is_unknown));
                if selectors.len() == total {
                    return Err(error);
                }
            }
        }
    }
    Ok(objects)
}

/// The objects of a namespace or a CRD.
fn deleted_with(object: &Object) -> Option<Selector> {
    let name = Some(object.name.clone());
    match (object.group.as_str(), object.resource.as_str()) {
        ("", "namespaces") => Some(Selector { namespace: name, ..Selector::default() }),
        ("apiextensions.k8s.io", "customresourcedefinitions") => {
            Some(Selector { kind: name, ..Selector::default() })
        }
        _ => None,
    }
}

fn saved(objects: Vec<Object>, state: &State) -> Result<Vec<Saved>, String> {
    let flags = match &state.point {
        Point::Snapshot(name) => format!("--snapshot {name}"),
        _ => format!("--to-revision {}", state.revision),
    };
    let all = objects
        .into_iter()
        .map(|object| Saved::new(&object.resource, object.value).map(|saved| saved.selected_by(&flags)));
    all.collect::<Result<Vec<_>, _>>().map_err(|error| printable(&error.to_string()))
}

fn progress(verb: &'static str) -> impl Fn(u64, &Step) {
    let progress = Progress::new();
    progress.start_phase();
    move |percent: u64, step: &Step| progress.update(percent, || format!("{verb} {}", name(step)))
}

fn name(step: &Step) -> String {
    printable(&match step.namespace() {
        "" => step.object(),
        namespace => format!("{} in {namespace}", step.object()),
    })
}

/// With `--diff`, what a step changes.
fn diff(settings: &Settings, step: &Step) -> Option<String> {
    (settings.bool("diff") && step.writes()).then(|| {
        let (mut before, mut after) = step.contents();
        if !settings.bool("show-secrets") {
            redact::hide_secrets(before.as_mut(), Some(&mut after));
        }
        text::diff(before.as_ref(), Some(&after))
    })
}

fn count(steps: &[Step], action: Action) -> usize {
    steps.iter().filter(|step| step.action == action && step.error.is_none()).count()
}

fn plan_page(settings: &Settings, state: &State, steps: &[Step]) -> String {
    let mut rows = vec![["ACTION", "NAMESPACE", "OBJECT", "NOTE"].map(str::to_owned)];
    for step in steps
        .iter()
        .filter(|step| step.action != Action::Unchanged || !step.notes.is_empty() || step.problem().is_some())
    {
        let (action, note) = match &step.error {
            Some(error) => ("fail", error.to_string()),
            None if step.notes.is_empty() => {
                (step.action.name(), step.problem().map(ToString::to_string).unwrap_or_default())
            }
            None => (step.action.name(), step.notes.join("; ")),
        };
        rows.push([action, step.namespace(), step.object().as_str(), note.as_str()].map(printable));
    }
    let mut page = format!("Restoring to revision {}, from {}.\n", state.revision, printable(&state.source));
    page.extend((rows.len() > 1).then(|| table::aligned(&rows)));
    page.extend(
        steps.iter().filter_map(|step| diff(settings, step).map(|diff| format!("\n{}\n{diff}", name(step)))),
    );
    let [create, update, unchanged, skip] =
        [Action::Create, Action::Update, Action::Unchanged, Action::Skip].map(|action| count(steps, action));
    format!("{page}Plan: {create} to create, {update} to update, {unchanged} unchanged, {skip} skipped.\n")
}

/// `shown` is how many notes of each step the plan had.
fn result_page(steps: &[Step], shown: &[usize]) -> String {
    let mut page = String::new();
    for (step, shown) in steps.iter().zip(shown) {
        page.extend(
            step.notes.iter().skip(*shown).map(|note| format!("{}: {}\n", name(step), printable(note))),
        );
    }
    format!("{page}Created {}, updated {}.\n", count(steps, Action::Create), count(steps, Action::Update))
}

fn json_page(settings: &Settings, state: &State, steps: &[Step]) -> String {
    let entry = |step: &Step| {
        json!({
            "action": step.action.name(),
            "namespace": step.namespace(),
            "object": step.object(),
            "notes": step.notes,
            "error": step.problem().map(ToString::to_string),
            "diff": diff(settings, step),
        })
    };
    let steps: Vec<Value> = steps.iter().map(entry).collect();
    let page = json!({ "revision": state.revision, "source": state.source, "dryRun": settings.bool("dry-run"), "steps": steps });
    format!("{}\n", text::json(&page).trim_end())
}

/// Names each step that has failed, or falls short.
fn check(steps: &[Step], negation: &str) -> Result<(), String> {
    let mut failed = 0;
    for step in steps {
        if let Some(error) = step.problem() {
            eprintln!("{}: {}", name(step), printable(&error.to_string()));
            failed += 1;
        }
    }
    let is_repeatable = |step: &Step| {
        !matches!(step.error, None | Some(Error::ClaimReplaced { .. } | Error::Uninstalling(_)))
    };
    match failed {
        0 => Ok(()),
        _ if !steps.iter().any(is_repeatable) => {
            Err(format!("{failed} of {} objects {negation} restored: see above", steps.len()))
        }
        _ => Err(format!(
            "{failed} of {} objects {negation} restored: remove the cause, and repeat the command",
            steps.len()
        )),
    }
}
