//! What `skiff certificate check` shares with the report.

use std::path::Path;
use std::time::SystemTime;

use chrono::{DateTime, SecondsFormat, Utc};
use skiff_agent::join::Kind;
use skiff_control_plane::files;
use skiff_control_plane::pki::{CertificateFile, CertificateInfo};

/// The certificates of the node with this data directory, with their paths below it.
///
/// # Errors
/// One is unreadable or malformed.
pub fn of_node(data_dir: &Path) -> Result<Vec<CertificateFile>, String> {
    let mut found = Vec::new();
    for file in Kind::ALL.map(|kind| format!("agent/{}.crt", kind.name())) {
        let path = data_dir.join(&file);
        if let Some(pem) = files::read(&path)? {
            let facts = CertificateInfo::all(&pem).map_err(|e| format!("{}: {e}", path.display()))?;
            found.push(CertificateFile { file, facts });
        }
    }
    Ok(found)
}

/// A time in UTC, to the second.
pub fn rfc3339(at: SystemTime) -> String {
    DateTime::<Utc>::from(at).to_rfc3339_opts(SecondsFormat::Secs, true)
}
