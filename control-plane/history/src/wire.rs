//! The requests and responses of the supervisor's history route.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Error;

/// A set of objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    /// Kinds as kubectl names them, separated by commas. Without one: all but events.
    pub kind: Option<String>,
    /// The name.
    pub name: Option<String>,
    /// The namespace, which cluster-scoped kinds ignore. Without a kind, the Namespace itself is selected too.
    pub namespace: Option<String>,
}

impl Selector {
    /// Parses `KIND[/NAME]`.
    ///
    /// # Errors
    /// It has another form.
    pub fn parse(target: Option<&str>, namespace: Option<&str>) -> Result<Selector, Error> {
        let parts: Vec<&str> = target.into_iter().flat_map(|target| target.split('/')).collect();
        if parts.len() > 2 || parts.contains(&"") {
            return Err(Error::Invalid(format!("{:?} is neither KIND nor KIND/NAME", parts.join("/"))));
        }
        let mut parts = parts.into_iter().map(str::to_owned);
        Ok(Selector { kind: parts.next(), name: parts.next(), namespace: namespace.map(str::to_owned) })
    }
}

/// A point in the past.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Point {
    /// A time, in Unix milliseconds.
    Time(i64),
    /// A revision.
    Revision(i64),
    /// A snapshot, by name.
    Snapshot(String),
    /// Just before the latest deletion of the first selector's object, or of its namespace, began.
    BeforeDeletion,
}

/// A version of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Object {
    /// Its API group.
    pub group: String,
    /// Its resource, in the plural.
    pub resource: String,
    /// Empty if it is cluster-scoped.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The decrypted object, in its storage version.
    pub value: Value,
}

/// Objects as they were at one revision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// Selects the same state in another request.
    pub point: Point,
    /// The revision.
    pub revision: i64,
    /// Where it was read, for messages.
    pub source: String,
    /// How it may differ from what was requested.
    pub warnings: Vec<String>,
    /// The objects, in the order of their keys.
    pub objects: Vec<Object>,
}

/// Which changes to list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Query {
    /// The objects.
    pub selector: Selector,
    /// The maximum age, in milliseconds.
    pub max_age: Option<i64>,
    /// The maximum number; the newest are kept.
    pub limit: usize,
    /// Include leases, events and changes of status alone.
    pub all: bool,
    /// Include a diff of each.
    pub diff: bool,
    /// Leave the values of Secrets in diffs.
    pub show_secrets: bool,
}

/// What a change did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Created the object.
    Create,
    /// Changed it.
    Update,
    /// Set its deletionTimestamp.
    Terminate,
    /// Removed it.
    Delete,
}

/// One change of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// When it was made, in RFC 3339.
    pub time: Option<String>,
    /// It may have been made long before `time`.
    pub time_is_upper_bound: bool,
    /// Its revision; an upper bound for a deletion that is not `exact`.
    pub revision: i64,
    /// The last readable revision before it.
    pub previous_revision: i64,
    /// False for the net result of all writes in a gap.
    pub exact: bool,
    /// What it did.
    pub verb: Verb,
    /// The object's API group.
    pub group: String,
    /// Its kind.
    pub kind: String,
    /// Empty if it is cluster-scoped.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The field manager, if managedFields reveal it.
    pub manager: Option<String>,
    /// A unified diff of the YAML.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<String>,
}

/// A range of revisions that was searched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Coverage {
    /// Where it was read, or why it is a gap.
    pub source: String,
    /// The revision after which it begins.
    pub from_revision: i64,
    /// Its last revision.
    pub to_revision: i64,
    /// It goes back at least to this time, in RFC 3339.
    pub since: Option<String>,
    /// Every change is known, and not only the net result.
    pub exact: bool,
}

/// The response to a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// The changes, oldest first.
    pub changes: Vec<Change>,
    /// What was searched, newest first.
    pub coverage: Vec<Coverage>,
    /// Older changes were left out because of a limit.
    pub truncated: bool,
    /// What could not be read.
    pub errors: Vec<String>,
}

/// A request's body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Lists changes.
    Changes(Query),
    /// Reads the objects that any of the selectors selects.
    State(Vec<Selector>, Point),
}

/// One line of a response. Changes and objects have lines of their own, and the last line comes without them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Line {
    /// What is being read, and how many percent of it are done.
    Progress(String, u64),
    /// An item of a listing.
    Change(Change),
    /// An item of a state.
    Object(Object),
    /// Ends a listing.
    Listing(Listing),
    /// Ends a state.
    State(State),
    /// Ends a response with an error.
    Failed(String),
}
