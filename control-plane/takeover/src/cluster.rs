//! Converts K3s's datastore into a snapshot of Skiff's: the current objects without their history, and Skiff's own
//! records at one further revision.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use serde_json::Value;
use skiff_apiserver::storage::{EncryptionConfig, Keys};
use skiff_control_plane::bootstrap::initial_records;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{Files, Names, Pki};
use skiff_control_plane::supervisor::{k3s_node_password, write_files};
use skiff_control_plane::token::{Encryption, Secrets};
use skiff_store::mvcc::{Filler, Mvcc, MvccConfig, Version};
use skiff_store::pb::mvccpb::KeyValue;
use skiff_store::pb::skiff::v1::StoredState;
use skiff_store::{SnapshotSpec, etcd_snapshot};

use crate::bootstrap::Bootstrap;
use crate::object::{Decryption, SECRETS, Unstructured, each};
use crate::{Error, Replica, Survey, blocking, packaged, source};

/// Key ranges.
const ALL: (&str, &str) = ("\0", "\0");
const BOOTSTRAP: (&str, &str) = ("/bootstrap/", "/bootstrap0");
const REGISTRY: (&str, &str) = ("/registry/", "/registry0");
/// The prefixes of K3s's own keys, and kine's.
const K3S_KEYS: [&str; 3] = ["/bootstrap/", "k3s/", "/registry/health"];

/// What a conversion did.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The source's revision.
    pub revision: i64,
    /// The number of objects that were kept.
    pub objects: usize,
    /// The number of Secrets that were encrypted with Skiff's key.
    pub encrypted: usize,
    /// The number of node passwords that were kept.
    pub node_passwords: usize,
    /// The keys of K3s's packaged objects, which were left out.
    pub dropped: Vec<String>,
    /// The keys of the objects that K3s's finalizers were removed from.
    pub changed: Vec<String>,
    /// The keys of values that were copied although they cannot be decoded.
    pub undecodable: Vec<String>,
}

/// A converted cluster.
pub struct Cluster {
    /// The snapshot to restore.
    pub snapshot: PathBuf,
    /// What its objects say of its settings.
    pub survey: Survey,
    /// What the conversion did.
    pub report: Report,
    files: Files,
    secrets: Secrets,
}

impl Cluster {
    /// Converts a replica into a snapshot below `scratch`. One of `passwords` must be the server token's. `user_keys`
    /// is the server's `encryption-provider-config`, and `skipped` are the Addons with a `.skip` file.
    ///
    /// # Errors
    /// The token is wrong, a CA is unusable, or an object cannot be decrypted.
    pub async fn convert(
        replica: Replica,
        passwords: Vec<String>,
        user_keys: EncryptionConfig,
        skipped: BTreeSet<String>,
        scratch: &Path,
    ) -> Result<Cluster, Error> {
        let scratch = scratch.to_owned();
        blocking(move || {
            let mut sealed = Vec::new();
            each(&replica.mvcc, BOOTSTRAP, |version| {
                sealed.push(version.kv.value);
                Ok(())
            })?;
            let Bootstrap { password, agent, files, encryption_config } =
                Bootstrap::open(&sealed, &passwords)?;
            let k3s = encryption_config.as_deref().map(EncryptionConfig::parse).transpose();
            let k3s = k3s.map_err(|error| Error::Bootstrap(format!("EncryptionConfig: {error}")))?;
            let decryption = Decryption { k3s: k3s.unwrap_or_default(), user: user_keys };
            let mut encrypts = encryption_config.is_some_and(|config| !starts_with_identity(&config));
            let mut survey = Survey::default();
            each(&replica.mvcc, REGISTRY, |Version { kv, .. }| {
                let (plaintext, is_users) = decryption.plaintext(&kv.key, &kv.value)?;
                // What is encrypted stays so, even in the middle of `secrets-encrypt disable`.
                encrypts |= !is_users && plaintext != kv.value;
                if let Some(object) = Unstructured::decode(&plaintext) {
                    survey.add(&kv.key, &object, &skipped);
                }
                Ok(())
            })?;
            let mut secrets = Secrets::new(password, agent);
            if encrypts {
                secrets.encryption = Encryption::from_the_beginning().map_err(Error::Convert)?;
            }
            let snapshot = scratch.join("converted.db");
            let mut cluster = Cluster { snapshot, survey, report: Report::default(), files, secrets };
            cluster.write(&replica.mvcc, &decryption, &scratch)?;
            Ok(cluster)
        })
        .await
    }

    /// Writes the CAs, keys and tokens into a server's directory. Blocks.
    ///
    /// # Errors
    /// A CA is unusable, or a file cannot be written.
    pub fn install(&self, layout: &Layout) -> Result<(), Error> {
        self.install_pki(layout).map(drop)
    }

    fn install_pki(&self, layout: &Layout) -> Result<Pki, Error> {
        let pki = Pki::new(layout.tls(), Names::default());
        pki.install(&self.files).map_err(Error::Convert)?;
        pki.ensure_cas().map_err(Error::Bootstrap)?;
        write_files(layout, &pki, &self.secrets).map_err(Error::Convert)?;
        Ok(pki)
    }

    fn write(&mut self, source: &Mvcc, decryption: &Decryption, scratch: &Path) -> Result<(), Error> {
        let pki = self.install_pki(&Layout::new(scratch))?;
        let mut records = initial_records(&pki, &self.secrets).map_err(Error::Convert)?;
        let Cluster { survey, report, secrets, .. } = self;
        for (node, hash) in &survey.node_passwords {
            let record = k3s_node_password(node, hash, survey.servers.contains(node));
            records.push(record.ok_or_else(|| {
                Error::Convert(format!(
                    "the Secret {node}.node-password.k3s has an unknown hash format; delete it"
                ))
            })?);
        }
        for token in &survey.bootstrap_tokens {
            records.push(token.record().map_err(Error::convert)?);
        }
        let keys = secrets.encryption.keys.iter().map(|key| Ok((key.name.clone(), key.secret()?)));
        let keys = keys.collect::<Result<Vec<_>, String>>().map_err(Error::Convert)?;
        let keys = Keys::new(keys, secrets.encryption.enabled).map_err(Error::Convert)?;

        (report.revision, report.node_passwords) = (source.revision(), survey.node_passwords.len());
        let engine = source::engine(&scratch.join("converted"))?;
        let (mut filler, revision, mut changes) = (Filler::new(engine.clone())?, source.revision() + 1, 0);
        let mut change = |kv: KeyValue| {
            changes += 1;
            let kv = KeyValue { mod_revision: revision, version: kv.version + 1, ..kv };
            Version { kv, sub: changes - 1, deleted: false }
        };
        each(source, ALL, |mut version| {
            let kv = &mut version.kv;
            let name = kv.key.escape_ascii().to_string();
            if K3S_KEYS.iter().any(|prefix| name.starts_with(prefix)) {
                return Ok(());
            }
            if survey.dropped.contains(&kv.key[..]) {
                report.dropped.push(name);
                return Ok(());
            }
            if !name.starts_with(REGISTRY.0) {
                return Ok(filler.version(&version)?);
            }
            report.objects += 1;
            let (plaintext, is_users) = decryption.plaintext(&kv.key, &kv.value)?;
            let object = Unstructured::decode(&plaintext);
            // The allocators' bitmaps are no kind that is served.
            if object.is_none() && !name.starts_with("/registry/ranges/") {
                report.undecodable.push(name.clone());
            }
            let released = object.as_ref().and_then(|object| packaged::released(object, survey));
            report.changed.extend(released.is_some().then_some(name));
            if let Some(json) = released.or_else(|| survey.charts.pinned(object.as_ref()?)) {
                let value = decryption.user.encrypt(&kv.key, json).map_err(Error::convert)?.into();
                return Ok(filler.version(&change(KeyValue { value, ..version.kv }))?);
            }
            if secrets.encryption.enabled && !is_users && kv.key.starts_with(SECRETS) {
                report.encrypted += 1;
                kv.value = keys.encrypt(&kv.key, plaintext).map_err(Error::convert)?.into();
            }
            Ok(filler.version(&version)?)
        })?;
        for (key, value) in records {
            let kv = KeyValue { key: key.into(), value, create_revision: revision, ..KeyValue::default() };
            filler.version(&change(kv))?;
        }
        source.leases().iter().try_for_each(|lease| filler.lease(lease))?;
        // Clients that watched K3s must list again.
        filler.fresh_state(StoredState { revision, compact_revision: revision, ..StoredState::default() });
        filler.finish()?;
        let file = File::create_new(&self.snapshot).map_err(Error::io(&self.snapshot))?;
        let converted = Mvcc::open(engine, MvccConfig::default())?;
        etcd_snapshot::write(&converted, file, &SnapshotSpec::default())?;
        Ok(())
    }
}

/// Whether K3s's EncryptionConfiguration writes plaintext, as after `k3s secrets-encrypt disable`.
fn starts_with_identity(config: &[u8]) -> bool {
    let config: Value = serde_json::from_slice(config).unwrap_or_default();
    config.pointer("/resources/0/providers/0/identity").is_some_and(Value::is_object)
}
