//! Images in a folder, as the OCI image specification lays them out.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::image::{Blob, MANIFEST};

/// The annotations that may hold an image's full name.
const NAME_ANNOTATIONS: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// Why a folder is no usable image layout.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    /// The index or a manifest is malformed.
    #[error("{0} is malformed: {1}")]
    Malformed(PathBuf, serde_json::Error),
    /// An entry of the index has no full name.
    #[error(
        "image {0} has no annotation org.opencontainers.image.ref.name of the form REGISTRY/REPOSITORY:TAG"
    )]
    Unnamed(String),
    /// An entry of the index is no image manifest.
    #[error("image {0} is of type {1}; only {MANIFEST} is served")]
    MediaType(String, String),
}

#[derive(Deserialize)]
struct Index {
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Manifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// One image of a layout.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) manifest: Blob,
    pub(crate) blobs: Vec<Blob>,
}

/// The images of an OCI image layout, held in memory.
#[derive(Debug)]
pub struct Layout {
    pub(crate) images: Vec<Entry>,
}

impl Layout {
    /// Reads a folder whose `index.json` lists image manifests under their full names.
    ///
    /// # Errors
    /// When a file is missing or malformed, or an entry is not such a manifest.
    pub fn read(folder: &Path) -> Result<Layout, LayoutError> {
        let path_of = |digest: &str| folder.join("blobs").join(digest.replace(':', "/"));
        // Images share layers.
        let mut loaded = BTreeMap::<String, Blob>::new();
        let mut load = |digest: &str| {
            if !loaded.contains_key(digest) {
                let blob = Blob { digest: digest.to_owned(), bytes: read(&path_of(digest))?.into() };
                loaded.insert(digest.to_owned(), blob);
            }
            Ok(loaded[digest].clone())
        };
        let index = folder.join("index.json");
        let mut images = Vec::new();
        for descriptor in parse::<Index>(&index, &read(&index)?)?.manifests {
            let mut names = NAME_ANNOTATIONS.iter().filter_map(|key| descriptor.annotations.get(*key));
            let name = names.find(|name| name.split_once('/').is_some_and(|(_, path)| path.contains(':')));
            let name = name.ok_or_else(|| LayoutError::Unnamed(descriptor.digest.clone()))?.clone();
            if descriptor.media_type != MANIFEST {
                return Err(LayoutError::MediaType(name, descriptor.media_type));
            }
            let manifest = load(&descriptor.digest)?;
            let Manifest { config, layers } = parse(&path_of(&descriptor.digest), &manifest.bytes)?;
            let blobs = layers.iter().chain([&config]).map(|part| load(&part.digest));
            images.push(Entry { name, manifest, blobs: blobs.collect::<Result<_, _>>()? });
        }
        Ok(Layout { images })
    }

    /// The registries that the images' names begin with.
    pub fn registries(&self) -> BTreeSet<&str> {
        self.images.iter().filter_map(|image| image.name.split('/').next()).collect()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, LayoutError> {
    std::fs::read(path).map_err(|error| LayoutError::Read(path.to_owned(), error))
}

fn parse<T: DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T, LayoutError> {
    serde_json::from_slice(bytes).map_err(|error| LayoutError::Malformed(path.to_owned(), error))
}
