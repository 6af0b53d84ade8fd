//! The embedded charts, and their archives.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use tar::{Builder, Header};

/// A chart of the `charts` directory.
macro_rules! embed {
    ($name:literal: $($file:literal),+ $(,)?) => {
        Chart { name: $name, files: &[$(($file, include_str!(concat!("../charts/", $name, "/", $file)))),+] }
    };
}

/// The chart with Traefik's CRDs.
pub const CRD_CHART: Chart = embed!("traefik-crd": "Chart.yaml", "templates/crds.yaml");

/// The chart with Traefik.
pub const CHART: Chart = embed!("traefik":
    "Chart.yaml",
    "known-values.yaml",
    "templates/_arguments.tpl",
    "templates/_helpers.tpl",
    "templates/_pod.tpl",
    "templates/_rbac.tpl",
    "templates/_routing.tpl",
    "templates/_services.tpl",
    "templates/_values.tpl",
    "templates/_workload.tpl",
    "templates/all.yaml",
    "values.yaml",
);

/// A Helm chart.
#[derive(Clone, Copy, Debug)]
pub struct Chart {
    name: &'static str,
    /// Paths below the chart's directory, with their content.
    files: &'static [(&'static str, &'static str)],
}

impl Chart {
    /// The path of its archive below the static directory. It has a digest of the files, so that a changed chart
    /// changes its HelmChart, which is then upgraded.
    pub fn path(&self) -> String {
        let mut digest = Sha256::new();
        for (path, content) in self.files {
            digest.update(format!("{path}\0{content}\0"));
        }
        let digest: String = digest.finalize().iter().take(6).map(|byte| format!("{byte:02x}")).collect();
        format!("charts/{}-{digest}.tgz", self.name)
    }

    /// Its archive, which is the same on every server.
    ///
    /// # Errors
    /// A path does not fit into a tar header.
    pub fn archive(&self) -> io::Result<Vec<u8>> {
        let mut tar = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, content) in self.files {
            let mut header = Header::new_ustar();
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, format!("{}/{path}", self.name), content.as_bytes())?;
        }
        tar.into_inner()?.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::{Path, PathBuf};

    use flate2::read::GzDecoder;

    use super::*;

    fn read_tree(root: &Path, folder: &Path, files: &mut BTreeMap<PathBuf, String>) {
        for entry in fs::read_dir(root.join(folder)).unwrap() {
            let path = folder.join(entry.unwrap().file_name());
            match root.join(&path).is_dir() {
                true => read_tree(root, &path, files),
                false => _ = files.insert(path.clone(), fs::read_to_string(root.join(path)).unwrap()),
            }
        }
    }

    #[test]
    fn an_archive_has_every_file_of_its_folder_and_no_time() {
        for chart in [CRD_CHART, CHART] {
            let (archive, mut packed) = (chart.archive().unwrap(), BTreeMap::new());
            assert_eq!(GzDecoder::new(&archive[..]).header().unwrap().mtime(), 0);
            for entry in tar::Archive::new(GzDecoder::new(&archive[..])).entries().unwrap() {
                let entry = entry.unwrap();
                assert_eq!(entry.header().mtime().unwrap(), 0);
                packed.insert(entry.path().unwrap().into_owned(), io::read_to_string(entry).unwrap());
            }
            let mut files = BTreeMap::new();
            read_tree(&Path::new(env!("CARGO_MANIFEST_DIR")).join("charts"), chart.name.as_ref(), &mut files);
            assert_eq!(packed, files);
        }
    }

    #[test]
    fn a_changed_chart_has_another_path() {
        let path = |files| Chart { name: "a", files }.path();
        assert_ne!(path(&[("values.yaml", "a: 1")]), path(&[("values.yaml", "a: 2")]));
        assert_ne!(path(&[("a", "b")]), path(&[("ab", "")]));
    }
}
