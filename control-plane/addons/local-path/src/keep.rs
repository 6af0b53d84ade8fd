//! How long the directory of a deleted volume is kept. Upstream has no counterpart.

use std::time::Duration;

use skiff_apimachinery::duration;
use skiff_kube::Object;
use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::core::PersistentVolume;

use crate::error::Failure;
use crate::plan::parameter;

/// The parameter of a StorageClass.
pub(crate) const PARAMETER: &str = "keepDeleted";
/// On a volume: a copy of the parameter, since the class may be deleted along with the claim.
pub(crate) const ANNOTATION: &str = "local-path.skiff.io/keep-deleted";

fn parse(setting: &'static str, value: &str) -> Result<Duration, Failure> {
    let nanos = duration::parse(value).ok().and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| Failure::KeepDeleted { setting, value: value.to_owned() })
}

pub(crate) fn of_class(class: &StorageClass) -> Result<Option<Duration>, Failure> {
    parameter(class, PARAMETER).map(|value| parse(PARAMETER, value)).transpose()
}

/// `None` leaves it to the server's flag.
pub(crate) fn of_volume(
    volume: &PersistentVolume,
    class: Option<&StorageClass>,
) -> Result<Option<Duration>, Failure> {
    match volume.annotation(ANNOTATION) {
        Some(value) => parse(ANNOTATION, value).map(Some),
        None => class.map_or(Ok(None), of_class),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volume_overrides_its_class_and_an_invalid_value_is_an_error() {
        let seconds = |annotation: Option<&str>, parameter: Option<&str>| {
            let (mut volume, mut class) = (PersistentVolume::default(), StorageClass::default());
            volume.metadata.annotations =
                annotation.map(|value| [(ANNOTATION.to_owned(), value.to_owned())].into());
            class.parameters = parameter.map(|value| [(PARAMETER.to_owned(), value.to_owned())].into());
            of_volume(&volume, Some(&class)).map(|time| time.map(|time| time.as_secs()))
        };
        assert_eq!(seconds(None, None).unwrap(), None);
        assert_eq!(seconds(None, Some("1h")).unwrap(), Some(3600));
        assert_eq!(seconds(Some("0"), Some("1h")).unwrap(), Some(0));
        for invalid in ["7d", "-1h", "true"] {
            let error = seconds(None, Some(invalid)).unwrap_err().to_string();
            assert!(error.contains(PARAMETER) && error.contains(invalid), "{error}");
        }
    }
}
