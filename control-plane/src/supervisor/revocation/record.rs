//! The record of a name whose node was deleted. It is written in one transaction with the name's password record.

use serde::{Deserialize, Serialize};
use skiff_store::Error;

use crate::pki::NodeCredential;
use crate::records::{Change, Record, Records};
use crate::supervisor::{HttpError, node_password};

/// The key prefix of the records, followed by the node name.
pub(super) const PREFIX: &str = "/skiff/node-revocation/";
const VERSION: u32 = 1;

/// The default accepts no certificate.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Revocation {
    version: u32,
    /// The latest deletion, in Unix seconds.
    deleted_at: i64,
    /// The password record of the first node that was deleted, which may have certificates without a machine.
    first_password: String,
    /// The machine that has joined since the latest deletion.
    pub(super) successor: Option<Successor>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Successor {
    machine: String,
    /// It has the password of the first node.
    is_first: bool,
}

impl Revocation {
    /// A record that is corrupt or of an unknown version accepts no certificate.
    pub(super) fn decode(value: &[u8]) -> Revocation {
        serde_json::from_slice::<Revocation>(value)
            .ok()
            .filter(|read| read.version == VERSION)
            .unwrap_or_default()
    }

    pub(super) fn accepts(&self, credential: &NodeCredential) -> bool {
        self.successor.as_ref().is_some_and(|successor| match &credential.machine {
            Some(machine) => *machine == successor.machine,
            None => successor.is_first || credential.not_before > self.deleted_at,
        })
    }

    fn put(self, node: &str) -> Change {
        let json = serde_json::to_vec(&Revocation { version: VERSION, ..self }).unwrap_or_default();
        Change::Put(key(node), json.into())
    }
}

pub(super) fn key(node: &str) -> String {
    format!("{PREFIX}{node}")
}

/// Whether a node of this name was ever deleted.
pub(in crate::supervisor) async fn was_deleted(records: &Records, node: &str) -> Result<bool, HttpError> {
    Ok(records.get(&key(node)).await.map_err(|error| HttpError::from_store(&error))?.is_some())
}

/// The change that revokes a node's certificates, for the transaction that deletes this password record.
pub(in crate::supervisor) async fn revoke(
    records: &Records,
    node: &str,
    password: &Record,
) -> Result<Change, Error> {
    let first_password = match records.get(&key(node)).await? {
        Some(earlier) if earlier.revision >= password.revision => {
            Revocation::decode(&earlier.value).first_password
        }
        _ => String::from_utf8_lossy(&password.value).into_owned(),
    };
    Ok(Revocation { deleted_at: skiff_kube::now_seconds(), first_password, ..Revocation::default() }
        .put(node))
}

/// The changes that accept a machine's certificates, for the transaction that writes its password record.
pub(in crate::supervisor) async fn reinstate(
    records: &Records,
    node: &str,
    password: &str,
) -> Result<Vec<Change>, HttpError> {
    let Some(record) = records.get(&key(node)).await.map_err(|error| HttpError::from_store(&error))? else {
        return Ok(vec![Change::Expect(key(node), 0)]);
    };
    let mut revocation = Revocation::decode(&record.value);
    let first = revocation.first_password.as_bytes();
    let is_first = node_password::compare(node, first, password.to_owned()).await.is_ok();
    let machine = node_password::machine(node, password.to_owned()).await?;
    revocation.successor = Some(Successor { machine, is_first });
    Ok(vec![Change::Expect(key(node), record.revision), revocation.put(node)])
}
