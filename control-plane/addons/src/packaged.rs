//! Manifests that ship in the binary. A start writes them into the manifests directory, where `--disable` and
//! `.skip` files apply to them as to any other.
//!
//! Upstream: `Stage` in K3s's `pkg/deploy`, which overwrites any file of such a name.

use std::io;
use std::path::{Path, PathBuf};

use skiff_kube::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use skiff_kube::{Error, Loopback, ObjectKey, Resource};

use crate::directory::{Directory, stem};
use crate::manifest::{self, ManifestError};

/// The first line of a file that may be overwritten. It must never change.
const HEADER: &str = "# Packaged with Skiff: every start rewrites this file, unless this line is removed.";

/// A packaged manifest.
#[derive(Clone, Debug)]
pub struct Packaged {
    file: &'static str,
    text: String,
    yields_to: Option<&'static str>,
}

impl Packaged {
    /// A file below the manifests directory, from a template in which `%{NAME}%` stands for a variable.
    pub fn new(file: &'static str, template: &str, variables: &[(&str, &str)]) -> Packaged {
        let fill = |text: String, (name, value): &(&str, &str)| text.replace(&format!("%{{{name}}}%"), value);
        Packaged { file, text: variables.iter().fold(format!("{HEADER}\n{template}"), fill), yields_to: None }
    }

    /// Neither applies nor deletes its objects while the APIService of this name has a Service: they then belong
    /// to the aggregated API server that a user has installed in the component's place.
    #[must_use]
    pub fn yielding_to_api_service(self, name: &'static str) -> Packaged {
        Packaged { yields_to: Some(name), ..self }
    }

    /// Whether a file in the place of a packaged manifest is still Skiff's.
    pub(crate) fn has_header(file_text: &str) -> bool {
        file_text.starts_with(HEADER)
    }

    /// Whether it must yield now. A user's file in its place never does.
    pub(crate) async fn yields(&self, client: &dyn Loopback, file_text: &str) -> Result<bool, Error> {
        let Some(name) = self.yields_to.filter(|_| file_text.starts_with(HEADER)) else { return Ok(false) };
        let resource = client.resource_for_kind(APIService::API_VERSION, APIService::KIND);
        let resource = resource.ok_or_else(|| Error::not_found("apiservices is not served"))?;
        match client.send(resource.get(&ObjectKey::new("", name), "")).await {
            Err(error) if error.is_not_found() => Ok(false),
            found => {
                let api_service: APIService = skiff_kube::decode(&found?)?;
                Ok(api_service.spec.is_some_and(|spec| spec.service.is_some()))
            }
        }
    }

    /// The content of its file.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn addon(&self) -> &str {
        stem(Path::new(self.file))
    }

    pub(crate) fn path(&self, directory: &Directory) -> PathBuf {
        directory.path.join(self.file)
    }

    /// Whether a path is that of its file, in any server's manifests directory.
    pub(crate) fn is_at(&self, path: &Path) -> bool {
        path.ends_with(self.file)
    }

    pub(crate) fn is_disabled(&self, directory: &Directory) -> bool {
        directory.is_disabled(&self.path(directory))
    }

    /// Writes its file. A failure is logged: the server is of use without.
    pub(crate) async fn stage(&self, directory: &Directory) {
        let path = self.path(directory);
        if let Err(error) = self.write(&path).await {
            tracing::error!(file = %path.display(), %error, "failed to write a packaged manifest");
        }
    }

    async fn write(&self, path: &Path) -> Result<(), ManifestError> {
        match manifest::read(path).await {
            Ok(old) if old == self.text => return Ok(()),
            // An earlier release did not sync it, so a power failure may have left it empty.
            Ok(old) if old.starts_with(HEADER) || old.trim_matches('\0').is_empty() => {}
            Ok(_) => {
                tracing::warn!(file = %path.display(), "keeping a file in place of the packaged manifest of its name");
                return Ok(());
            }
            // A dangling symlink is the user's, and its target may come back.
            Err(ManifestError::Io(error))
                if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {}
            Err(error) => return Err(error),
        }
        if let Some(parent) = path.parent() {
            tokio::fs::create_dir_all(parent).await?;
        }
        // A scan ignores this extension, and no user gives it to a file.
        let temporary = path.with_extension("skiff-tmp");
        tokio::fs::write(&temporary, &self.text).await?;
        tokio::fs::File::open(&temporary).await?.sync_all().await?;
        Ok(tokio::fs::rename(temporary, path).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn staging_replaces_neither_a_dangling_symlink_nor_a_file_beside_it() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory { path: folder.path().to_owned(), disabled: Vec::new() };
        let (link, beside) = (directory.path.join("a.yaml"), directory.path.join("b.tmp"));
        std::os::unix::fs::symlink("unmounted/a.yaml", &link).unwrap();
        std::fs::write(&beside, "mine").unwrap();
        for file in ["a.yaml", "b.yaml"] {
            Packaged::new(file, "", &[]).stage(&directory).await;
        }
        assert!(link.is_symlink() && directory.path.join("b.yaml").exists());
        assert_eq!(std::fs::read_to_string(beside).unwrap(), "mine");
    }

    #[tokio::test]
    async fn only_a_file_with_the_header_is_rewritten() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory { path: folder.path().to_owned(), disabled: vec!["metrics".to_owned()] };
        let version = |value| Packaged::new("metrics/role.yaml", "a: %{A}%\n", &[("A", value)]);
        let path = version("").path(&directory);
        assert!(version("").is_disabled(&directory) && version("").addon() == "role");
        for value in ["1", "2"] {
            version(value).stage(&directory).await;
            assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{HEADER}\na: {value}\n"));
        }
        std::fs::write(&path, format!("\u{feff}{HEADER}\r\na: 0\r\n")).unwrap();
        version("3").stage(&directory).await;
        assert_eq!(std::fs::read_to_string(&path).unwrap(), version("3").text());
        std::fs::write(&path, "a: mine\n").unwrap();
        version("4").stage(&directory).await;
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "a: mine\n");
    }
}
