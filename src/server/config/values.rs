//! Flag values that `skiff server` shares with other commands.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use skiff_control_plane::files;
use skiff_control_plane::pki::{DAY, MAX_LIFETIME, MIN_LIFETIME};
use skiff_token::Token;

use crate::cli::Settings;

/// A secret from its flag or from its file.
pub(crate) fn secret(settings: &Settings, flag: &str) -> Result<Option<Token>, String> {
    let file_flag = format!("{flag}-file");
    let (inline, file) = (settings.text(flag), settings.text(&file_flag));
    let text = match (inline, file) {
        ("", "") => return Ok(None),
        (_, "") => inline.to_owned(),
        ("", path) => files::read_line(Path::new(path))
            .map_err(|e| format!("--{file_flag}: {e}"))?
            .ok_or_else(|| format!("--{file_flag}: {path} not found"))?,
        _ => return Err(format!("set either --{flag} or --{file_flag}, not both")),
    };
    text.parse().map(Some).map_err(|problem| format!("--{flag}: {problem}"))
}

/// The validated `--certificate-lifetime`.
pub(crate) fn certificate_lifetime(settings: &Settings) -> Result<Duration, String> {
    let lifetime = settings.duration("certificate-lifetime");
    match (MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
        true => Ok(lifetime),
        false => Err(format!(
            "--certificate-lifetime must be between {} s and {} days",
            MIN_LIFETIME.as_secs(),
            MAX_LIFETIME.as_secs() / DAY.as_secs()
        )),
    }
}

pub(crate) fn addresses(settings: &Settings, flag: &str) -> Result<Vec<IpAddr>, String> {
    let parse = |text: &String| text.parse().map_err(|_| format!("--{flag}: invalid IP address {text:?}"));
    settings.list(flag).iter().map(parse).collect()
}

pub(crate) fn port(settings: &Settings, flag: &str) -> Result<u16, String> {
    u16::try_from(settings.int(flag))
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(|| format!("--{flag} is not a valid port"))
}
