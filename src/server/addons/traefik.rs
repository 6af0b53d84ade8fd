//! The packaged Traefik: its charts in the static directory, and its manifest.

use skiff_control_plane::files;
use skiff_traefik::{CHART, CRD_CHART, Chart};

use super::{Context, Started};

pub(super) fn start(context: &Context<'_>) -> Started {
    if context.is_enabled("traefik") {
        if !context.config.addons.helm_controller {
            // HelmCharts of earlier starts stay, for a Helm controller that runs elsewhere.
            tracing::warn!(
                "--disable-helm-controller also leaves Traefik uninstalled; add --disable=traefik to confirm"
            );
            return Ok(Vec::new());
        }
        for chart in [CRD_CHART, CHART] {
            // The server is of use without.
            if let Err(error) = stage(context, chart) {
                tracing::error!(%error, "failed to write a packaged chart");
            }
        }
    }
    Ok(vec![skiff_traefik::manifest(context.registry())])
}

/// Writes a chart unless it is there. Those of other builds stay: during an upgrade, other servers still name them.
fn stage(context: &Context<'_>, chart: Chart) -> Result<(), String> {
    let path = context.config.layout.static_dir().join(chart.path());
    let archive = chart.archive().map_err(|error| format!("failed to pack {}: {error}", path.display()))?;
    match files::read(&path) {
        Ok(Some(old)) if old == archive => Ok(()),
        _ => files::write(&path, &archive),
    }
}
