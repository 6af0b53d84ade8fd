//! Visits the containers of a pod spec: init, regular, then ephemeral ones.
//!
//! Upstream: `VisitContainers` in `pkg/api/pod`.

use std::borrow::Cow;

use skiff_kube::core::{Container, EphemeralContainer, PodSpec};

use crate::prelude::*;

/// Exchanges the fields that both structs have, which is all of a `Container`'s.
fn swap_common(ephemeral: &mut EphemeralContainer, container: &mut Container) {
    macro_rules! swap {
        ($($field:ident)*) => {
            let Container { $($field),* } = container;
            $(std::mem::swap(&mut ephemeral.$field, $field);)*
        };
    }
    swap! {
        args command env env_from image image_pull_policy lifecycle liveness_probe name ports readiness_probe
        resize_policy resources restart_policy restart_policy_rules security_context startup_probe stdin
        stdin_once termination_message_path termination_message_policy tty volume_devices volume_mounts
        working_dir
    }
}

/// An ephemeral container without its target.
pub(super) fn from_ephemeral(ephemeral: &EphemeralContainer) -> Container {
    let mut container = Container::default();
    swap_common(&mut ephemeral.clone(), &mut container);
    container
}

/// Every container of the spec at `path`, with its path.
pub(super) fn all<'a>(
    spec: &'a PodSpec,
    path: &Path,
) -> impl Iterator<Item = (Path, Cow<'a, Container>)> + use<'a> {
    let init = path.items("initContainers", &spec.init_containers);
    let regular = path.each("containers", &spec.containers);
    let ephemeral = path.items("ephemeralContainers", &spec.ephemeral_containers);
    let borrowed = init.chain(regular).map(|(path, container)| (path, Cow::Borrowed(container)));
    borrowed.chain(ephemeral.map(|(path, container)| (path, Cow::Owned(from_ephemeral(container)))))
}

/// The init and regular containers.
pub(super) fn declared(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.items().iter().chain(&spec.containers)
}

/// The same, mutable.
pub(super) fn declared_mut(spec: &mut PodSpec) -> impl Iterator<Item = &mut Container> {
    spec.init_containers.items_mut().iter_mut().chain(&mut spec.containers)
}

/// Changes every container.
pub(super) fn edit_all(spec: &mut PodSpec, mut change: impl FnMut(&mut Container)) {
    declared_mut(spec).for_each(&mut change);
    for ephemeral in spec.ephemeral_containers.items_mut() {
        let mut container = Container::default();
        swap_common(ephemeral, &mut container);
        change(&mut container);
        swap_common(ephemeral, &mut container);
    }
}
