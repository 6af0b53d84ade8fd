//! The version skew check of a joining server.

/// Compares a joining server's version with the cluster's; returns a warning if they differ.
///
/// # Errors
/// They are too far apart, or one cannot be parsed.
pub(super) fn compare(own: &str, cluster: &str) -> Result<Option<String>, String> {
    if own == cluster {
        return Ok(None);
    }
    let versions = format!("this server runs skiff {own} and the one it joins runs {cluster}");
    match (read(own), read(cluster)) {
        (Some((major, minor)), Some((other, their_minor)))
            if major == other && minor.abs_diff(their_minor) <= 1 =>
        {
            Ok(Some(versions))
        }
        _ => Err(format!(
            "{versions}: servers in a cluster may be at most one minor version apart; install a compatible version"
        )),
    }
}

/// Major and minor version.
fn read(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.split(['.', '-', '+']);
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_minor_version_apart_is_told_and_more_is_refused() {
        assert_eq!(compare("0.3.1", "0.3.1"), Ok(None));
        for (own, cluster) in [("0.3.1", "0.3.2"), ("0.4.0", "0.3.9"), ("1.0.0-rc.1", "1.1.0")] {
            let versions = compare(own, cluster).unwrap().unwrap();
            assert!(versions.contains(own) && versions.contains(cluster), "{versions}");
        }
        for (own, cluster) in [("0.5.0", "0.3.0"), ("0.3.0", "0.5.0"), ("1.0.0", "0.9.0"), ("0.3.0", "")] {
            assert!(compare(own, cluster).unwrap_err().contains("one minor version"), "{own} {cluster}");
        }
    }
}
