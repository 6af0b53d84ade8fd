//! The logging flags of `skiff etcd`.

use skiff_telemetry::logging::{DEFAULT, JOURNAL, LogOptions, Rotation, is_file};
use tracing::level_filters::LevelFilter;

use crate::cli::Settings;

/// Reads the flags, with etcd's rules.
///
/// # Errors
/// Conflicting outputs, or invalid rotation settings.
pub(super) fn from_settings(settings: &Settings) -> Result<LogOptions, String> {
    let outputs = outputs(settings)?;
    let rotation = match settings.bool("enable-log-rotation") {
        true => Some(rotation(settings, &outputs)?),
        false => None,
    };
    Ok(LogOptions {
        level: match settings.text("log-level") {
            "debug" => LevelFilter::DEBUG,
            "warn" => LevelFilter::WARN,
            "error" | "dpanic" | "panic" | "fatal" => LevelFilter::ERROR,
            _ => LevelFilter::INFO,
        },
        json: settings.text("log-format") == "json",
        outputs,
        rotation,
    })
}

fn outputs(settings: &Settings) -> Result<Vec<String>, String> {
    let outputs = settings.list("log-outputs");
    if outputs.len() > 1 && outputs.iter().any(|output| output == DEFAULT) {
        return Err(format!("multi logoutput for {DEFAULT:?} is not supported yet (--log-outputs)"));
    }
    if outputs.len() > 1 && outputs.iter().any(|output| output == JOURNAL) {
        return Err(format!(
            "running with systemd/journal but other '--log-outputs' values ({outputs:?}) are configured; \
             give systemd/journal alone"
        ));
    }
    Ok(if outputs.is_empty() { vec![DEFAULT.to_owned()] } else { outputs })
}

fn rotation(settings: &Settings, outputs: &[String]) -> Result<Rotation, String> {
    if outputs.iter().filter(|output| is_file(output)).count() != 1 {
        return Err("--log-outputs requires a single file path when --log-rotate-config-json is defined \
                    (--enable-log-rotation)"
            .to_owned());
    }
    Rotation::parse(settings.text("log-rotation-config-json"))
        .map_err(|problem| format!("--log-rotation-config-json: {problem}"))
}
