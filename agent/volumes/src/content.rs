//! The content of a projected file. It refers to the cached ConfigMap or Secret, so a key costs no memory however
//! many paths, volumes and pods have it.

use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::{Arc, LazyLock};

use skiff_kube::core::{ConfigMap, Secret};

/// An object with keys. No `Debug`: it may hold secrets.
#[derive(Clone)]
pub(crate) enum Keyed {
    ConfigMap(Arc<ConfigMap>),
    Secret(Arc<Secret>),
}

impl Keyed {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        let (text, binary) = match self {
            Keyed::ConfigMap(map) => (map.data.as_ref(), map.binary_data.as_ref()),
            Keyed::Secret(secret) => (None, secret.data.as_ref()),
        };
        text.into_iter().flat_map(|data| data.keys()).chain(binary.into_iter().flat_map(|data| data.keys()))
    }

    fn value(&self, key: &str) -> Option<&[u8]> {
        match self {
            Keyed::ConfigMap(map) => {
                let text = map.data.as_ref().and_then(|data| data.get(key)).map(String::as_bytes);
                text.or_else(|| Some(map.binary_data.as_ref()?.get(key)?.0.as_slice()))
            }
            Keyed::Secret(secret) => Some(secret.data.as_ref()?.get(key)?.0.as_slice()),
        }
    }

    pub(crate) fn content(&self, key: &str) -> Option<Content> {
        self.value(key).map(|_| Content::Key(self.clone(), key.to_owned()))
    }

    fn version(&self) -> Option<(&String, &String)> {
        let metadata = match self {
            Keyed::ConfigMap(map) => &map.metadata,
            Keyed::Secret(secret) => &secret.metadata,
        };
        metadata.uid.as_ref().zip(metadata.resource_version.as_ref())
    }
}

#[derive(Clone)]
pub(crate) enum Content {
    Key(Keyed, String),
    /// With its hash.
    Text(Arc<str>, u64),
}

impl Content {
    pub(crate) fn text(text: &str) -> Content {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Content::Text(text.into(), HASHER.hash_one(text))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Content::Key(object, key) => object.value(key).unwrap_or_default(),
            Content::Text(text, _) => text.as_bytes(),
        }
    }
}

/// It changes whenever the bytes do, without reading them at every sync of the pod.
impl Hash for Content {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Content::Key(object, key) => match object.version() {
                Some(version) => (version, key).hash(state),
                None => self.bytes().hash(state),
            },
            Content::Text(_, hash) => hash.hash(state),
        }
    }
}
