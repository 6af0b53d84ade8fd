//! The Helm controller: HelmChart and HelmChartConfig.
