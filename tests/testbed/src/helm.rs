//! The image of the Helm controller's Jobs, and charts for it.

use flate2::Compression;
use flate2::write::GzEncoder;
use skiff_test_support::needs::Fixture;

use crate::Image;

/// Built once, since hashing the program takes seconds.
static IMAGE: Fixture<Image> = Fixture::new(|| {
    let helm = std::fs::read(skiff_test_support::tools::kubernetes("helm")).expect("the helm program");
    let name = format!("docker.io/{}", skiff_addons::images::HELM);
    Image::busybox(&name).program("/usr/bin/helm", helm).user("1000")
});

/// Stands in for the pinned klipper-helm image, under its name. Like that it has Helm 4 at `/usr/bin/helm`
/// and runs as user 1000.
pub fn image() -> Image {
    IMAGE.clone()
}

/// A chart archive with a `Chart.yaml` and these files, by their paths in the chart.
pub fn chart(name: &str, version: &str, files: &[(&str, &str)]) -> Vec<u8> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    let metadata = format!("apiVersion: v2\nname: {name}\nversion: {version}\n");
    for (path, text) in [("Chart.yaml", metadata.as_str())].iter().chain(files) {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(text.len() as u64);
        tar.append_data(&mut header, format!("{name}/{path}"), text.as_bytes()).expect("a tar entry");
    }
    tar.into_inner().and_then(GzEncoder::finish).expect("an archive")
}
