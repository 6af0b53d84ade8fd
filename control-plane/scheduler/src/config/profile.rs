//! An entry of `profiles`: its plugins, their weights and their arguments. Upstream: `default_plugins.go` and
//! `types_pluginargs.go`.

use serde::Deserialize;
use skiff_kube::core::{NodeAffinity, TopologySpreadConstraint};
use skiff_kube::scheduling::nodeaffinity::RequiredNodeAffinity;

use super::{ConfigError, Section};
use crate::plugins::noderesources::{NodeResources, Strategy};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum Plugin {
    SchedulingGates,
    PrioritySort,
    NodeName,
    NodeDeclaredFeatures,
    NodeUnschedulable,
    TaintToleration,
    NodeAffinity,
    NodePorts,
    NodeResourcesFit,
    VolumeRestrictions,
    NodeVolumeLimits,
    VolumeBinding,
    VolumeZone,
    PodTopologySpread,
    InterPodAffinity,
    DynamicResources,
    DefaultPreemption,
    NodeResourcesBalancedAllocation,
    ImageLocality,
    DefaultBinder,
}

const PLUGINS: usize = Plugin::DefaultBinder as usize + 1;
/// Those that cannot be disabled.
const FIXED: [Plugin; 3] = [Plugin::SchedulingGates, Plugin::PrioritySort, Plugin::DefaultBinder];

/// The weight of each plugin at an extension point; 0 where it is disabled.
type Weights = [i64; PLUGINS];

pub(crate) struct Profile {
    filter: Weights,
    post_filter: Weights,
    score: Weights,
    /// 0 adapts to the size of the cluster.
    pub(crate) percentage_of_nodes: usize,
    pub(crate) resources: NodeResources,
    pub(crate) added_affinity: NodeAffinity,
    pub(crate) required_affinity: RequiredNodeAffinity,
    pub(crate) hard_pod_affinity_weight: i64,
    pub(crate) ignores_existing_preferences: bool,
    /// `None` for the system's.
    pub(crate) default_constraints: Option<Vec<TopologySpreadConstraint>>,
}

impl Default for Profile {
    fn default() -> Profile {
        let mut weights = [1; PLUGINS];
        weights[Plugin::TaintToleration as usize] = 3;
        for plugin in [
            Plugin::NodeAffinity,
            Plugin::PodTopologySpread,
            Plugin::InterPodAffinity,
            Plugin::DynamicResources,
        ] {
            weights[plugin as usize] = 2;
        }
        Profile {
            filter: weights,
            post_filter: weights,
            score: weights,
            percentage_of_nodes: 0,
            resources: NodeResources::default(),
            added_affinity: NodeAffinity::default(),
            required_affinity: RequiredNodeAffinity::default(),
            hard_pod_affinity_weight: 1,
            ignores_existing_preferences: false,
            default_constraints: None,
        }
    }
}

fn plugin(name: &str) -> Option<Plugin> {
    serde_json::from_value(name.into()).ok()
}

/// Applies the `disabled` and `enabled` of an extension point.
fn merge(
    mut weights: Weights,
    mut point: Section,
    ignored: &mut Vec<String>,
) -> Result<Weights, ConfigError> {
    for mut entry in point.sections("disabled")? {
        let name: String = entry.take("name")?;
        match plugin(&name).filter(|plugin| !FIXED.contains(plugin)) {
            Some(plugin) => weights[plugin as usize] = 0,
            None if name == "*" => weights.fill(0),
            None => ignored.push(format!("{}name", entry.path)),
        }
    }
    for mut entry in point.sections("enabled")? {
        let name: String = entry.take("name")?;
        let plugin = plugin(&name)
            .ok_or_else(|| entry.invalid("name", format!("the plugin {name:?} does not exist")))?;
        weights[plugin as usize] = entry.number("weight", [0, i32::MAX.into()], 1)?.max(1);
        entry.finish(ignored);
    }
    point.finish(ignored);
    Ok(weights)
}

/// Replaces a list of resources with weights, if the section has one.
fn read_resources(
    section: &mut Section,
    list: &mut Vec<(String, i64)>,
    ignored: &mut Vec<String>,
) -> Result<(), ConfigError> {
    for (index, mut entry) in section.sections("resources")?.into_iter().enumerate() {
        list.truncate(index);
        list.push((entry.take("name")?, entry.number("weight", [0, 100], 1)?.max(1)));
        entry.finish(ignored);
    }
    Ok(())
}

fn read_strategy(section: &mut Section) -> Result<Strategy, ConfigError> {
    match section.take::<String>("type")?.as_str() {
        "" | "LeastAllocated" => Ok(Strategy::LeastAllocated),
        "MostAllocated" => Ok(Strategy::MostAllocated),
        "RequestedToCapacityRatio" => {
            let (mut ratio, mut shape) =
                (section.section("requestedToCapacityRatio")?, Vec::<(i64, i64)>::new());
            for mut point in ratio.sections("shape")? {
                let least = shape.last().map_or(0, |(utilization, _)| utilization + 1);
                shape.push((
                    point.number("utilization", [least, 100], 0)?,
                    point.number("score", [0, 10], 0)? * 10,
                ));
            }
            ratio.require(!shape.is_empty(), "shape", "must have a point")?;
            Ok(Strategy::RequestedToCapacityRatio(shape))
        }
        _ => {
            Err(section.invalid("type", "must be LeastAllocated, MostAllocated or RequestedToCapacityRatio"))
        }
    }
}

impl Profile {
    pub(crate) fn filters(&self, plugin: Plugin) -> bool {
        self.filter[plugin as usize] > 0
    }

    pub(crate) fn post_filters(&self, plugin: Plugin) -> bool {
        self.post_filter[plugin as usize] > 0
    }

    pub(crate) fn weight(&self, plugin: Plugin) -> i64 {
        self.score[plugin as usize]
    }

    pub(super) fn read(
        mut section: Section,
        percentage: i64,
        ignored: &mut Vec<String>,
    ) -> Result<Profile, ConfigError> {
        let (default, mut plugins) = (Profile::default(), section.section("plugins")?);
        let all = merge(default.score, plugins.section("multiPoint")?, ignored)?;
        let mut profile = Profile {
            filter: merge(all, plugins.section("filter")?, ignored)?,
            post_filter: merge(all, plugins.section("postFilter")?, ignored)?,
            score: merge(all, plugins.section("score")?, ignored)?,
            percentage_of_nodes: section.number("percentageOfNodesToScore", [0, 100], percentage)? as usize,
            ..default
        };
        // These only prepare a plugin's filter and score, and run when those do.
        for point in ["preFilter", "preScore"] {
            merge(all, plugins.section(point)?, ignored)?;
        }
        plugins.finish(ignored);
        for mut entry in section.sections("pluginConfig")? {
            let mut args = entry.section("args")?;
            args.fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind"));
            profile.read_args(plugin(&entry.take::<String>("name")?), &mut args, ignored)?;
            args.finish(ignored);
            entry.finish(ignored);
        }
        section.finish(ignored);
        Ok(profile)
    }

    fn read_args(
        &mut self,
        plugin: Option<Plugin>,
        args: &mut Section,
        ignored: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        match plugin {
            Some(Plugin::NodeResourcesFit) => {
                self.resources.ignored = args.take("ignoredResources")?;
                self.resources.ignored_groups = args.take("ignoredResourceGroups")?;
                let mut strategy = args.section("scoringStrategy")?;
                self.resources.strategy = read_strategy(&mut strategy)?;
                read_resources(&mut strategy, &mut self.resources.scored, ignored)?;
                strategy.finish(ignored);
            }
            Some(Plugin::NodeResourcesBalancedAllocation) => {
                read_resources(args, &mut self.resources.balanced, ignored)?
            }
            Some(Plugin::NodeAffinity) => {
                let mut added = args.section("addedAffinity")?;
                self.added_affinity = NodeAffinity {
                    required_during_scheduling_ignored_during_execution: added
                        .take("requiredDuringSchedulingIgnoredDuringExecution")?,
                    preferred_during_scheduling_ignored_during_execution: added
                        .take("preferredDuringSchedulingIgnoredDuringExecution")?,
                };
                self.required_affinity = RequiredNodeAffinity::new(None, Some(&self.added_affinity));
                added.finish(ignored);
            }
            Some(Plugin::InterPodAffinity) => {
                self.hard_pod_affinity_weight = args.number("hardPodAffinityWeight", [0, 100], 1)?;
                self.ignores_existing_preferences = args.take("ignorePreferredTermsOfExistingPods")?;
            }
            Some(Plugin::PodTopologySpread) => {
                let list: Vec<TopologySpreadConstraint> = args.take("defaultConstraints")?;
                let is_valid = list.iter().all(|one| {
                    one.max_skew > 0
                        && !one.topology_key.is_empty()
                        && one.label_selector.is_none()
                        && matches!(one.when_unsatisfiable.as_str(), "DoNotSchedule" | "ScheduleAnyway")
                });
                args.require(
                    is_valid,
                    "defaultConstraints",
                    "each needs maxSkew, topologyKey and whenUnsatisfiable, and no labelSelector",
                )?;
                self.default_constraints = match args.take::<String>("defaultingType")?.as_str() {
                    "List" => Some(list),
                    "" | "System" if list.is_empty() => None,
                    _ => {
                        return Err(args.invalid(
                            "defaultingType",
                            "must be List, or System without defaultConstraints",
                        ));
                    }
                };
            }
            _ => {}
        }
        Ok(())
    }
}
