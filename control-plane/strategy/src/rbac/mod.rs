//! Roles and bindings. The API server's admission checks for privilege escalation.
//!
//! Upstream: `pkg/apis/rbac`.

use skiff_kube::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};

use crate::meta::validate_label_selector;
use crate::prelude::*;

pub(crate) static KINDS: Kinds =
    &[kind::<ClusterRole>(), kind::<ClusterRoleBinding>(), kind::<Role>(), kind::<RoleBinding>()];

const GROUP: &str = "rbac.authorization.k8s.io";

#[derive(Clone, Copy, PartialEq)]
enum Scope {
    Cluster,
    Namespace,
}

impl Strategy for Role {
    const NAME: NameFormat = validation::path_segment_name;

    fn validate(&self, errors: &mut ErrorList) {
        validate_rules(self.rules.items(), Scope::Namespace, errors);
    }
}

impl Strategy for ClusterRole {
    const NAME: NameFormat = validation::path_segment_name;

    fn validate(&self, errors: &mut ErrorList) {
        validate_rules(self.rules.items(), Scope::Cluster, errors);
        let Some(aggregation) = &self.aggregation_rule else { return };
        let path = Path::new("aggregationRule");
        if aggregation.cluster_role_selectors.items().is_empty() {
            let detail = "at least one clusterRoleSelector required if aggregationRule is non-nil";
            errors.required(path.child("clusterRoleSelectors"), detail);
        }
        for (path, selector) in path.items("clusterRoleSelectors", &aggregation.cluster_role_selectors) {
            let before = errors.len();
            validate_label_selector(Some(selector), &path, errors);
            if errors.len() > before {
                errors.invalid(path, (), "invalid label selector.");
            }
        }
    }
}

fn validate_rules(rules: &[PolicyRule], scope: Scope, errors: &mut ErrorList) {
    for (path, rule) in Path::default().each("rules", rules) {
        let (groups, resources, urls) =
            (rule.api_groups.items(), rule.resources.items(), rule.non_resource_urls.items());
        if rule.verbs.is_empty() {
            errors.required(path.child("verbs"), "verbs must contain at least one value");
        }
        if urls.is_empty() {
            for (field, list, what) in
                [("apiGroups", groups, "api group"), ("resources", resources, "resource")]
            {
                if list.is_empty() {
                    errors.required(
                        path.child(field),
                        format!("resource rules must supply at least one {what}"),
                    );
                }
            }
            continue;
        }
        let path = path.child("nonResourceURLs");
        if scope == Scope::Namespace {
            errors.invalid(&path, urls, "namespaced rules cannot apply to non-resource URLs");
        }
        if [groups, resources, rule.resource_names.items()].iter().any(|list| !list.is_empty()) {
            errors.invalid(&path, urls, "rules cannot apply to both regular resources and non-resource URLs");
        }
    }
}

/// The two kinds of binding differ only in their scope.
macro_rules! binding {
    ($kind:ty, $scope:expr) => {
        impl Strategy for $kind {
            const NAME: NameFormat = validation::path_segment_name;

            fn set_defaults(&mut self) {
                set_binding_defaults(&mut self.role_ref, self.subjects.items_mut());
            }

            fn validate(&self, errors: &mut ErrorList) {
                validate_role_ref(&self.role_ref, $scope, errors);
                validate_subjects(self.subjects.items(), $scope, errors);
            }

            fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
                self.validate(errors);
                if self.role_ref != old.role_ref {
                    errors.invalid("roleRef", &self.role_ref, "cannot change roleRef");
                }
            }
        }
    };
}

binding!(ClusterRoleBinding, Scope::Cluster);
binding!(RoleBinding, Scope::Namespace);

fn set_binding_defaults(role: &mut RoleRef, subjects: &mut [Subject]) {
    role.api_group.default_to(GROUP);
    let of_group = subjects.iter_mut().filter(|subject| matches!(subject.kind.as_str(), "User" | "Group"));
    of_group.for_each(|subject| subject.api_group.default_to(GROUP));
}

fn validate_role_ref(role: &RoleRef, scope: Scope, errors: &mut ErrorList) {
    errors.one_of("roleRef.apiGroup", role.api_group.text(), &[GROUP]);
    let kinds: &[&str] = if scope == Scope::Namespace { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    errors.one_of("roleRef.kind", &role.kind, kinds);
    errors.required_valid("roleRef.name", &role.name, validation::path_segment_name);
}

fn validate_subjects(subjects: &[Subject], scope: Scope, errors: &mut ErrorList) {
    for (path, subject) in Path::default().each("subjects", subjects) {
        let is_account = subject.kind == "ServiceAccount";
        let name: NameFormat = if is_account { validation::dns1123_subdomain } else { |_| Vec::new() };
        errors.required_valid(path.child("name"), &subject.name, name);
        match subject.kind.as_str() {
            "ServiceAccount" => errors.one_of(path.child("apiGroup"), subject.api_group.text(), &[""]),
            "User" | "Group" => errors.one_of(path.child("apiGroup"), subject.api_group.text(), &[GROUP]),
            other => errors.not_supported(path.child("kind"), other, &["ServiceAccount", "User", "Group"]),
        }
        if is_account && scope == Scope::Cluster && subject.namespace.text().is_empty() {
            errors.required(path.child("namespace"), "");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    const BINDING: &str =
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: 'a:b'},
        roleRef: {apiGroup: '', kind: ClusterRole, name: view}, subjects: [{kind: User, name: u}]}";

    #[test]
    fn rules_are_complete_and_of_one_type() {
        let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: r}}";
        let cases = [
            ("{rules: [{apiGroups: [''], resources: [pods]}]}", "rules[0].verbs: FieldValueRequired"),
            ("{rules: [{verbs: [get], resources: [pods]}]}", "rules[0].apiGroups: FieldValueRequired"),
            (
                "{rules: [{verbs: [get], nonResourceURLs: [/a]}]}",
                "rules[0].nonResourceURLs: FieldValueInvalid",
            ),
        ];
        assert_errors(role, &cases);
    }

    #[test]
    fn bindings_name_a_role_and_subjects() {
        let cases = [
            ("{roleRef: {kind: Role}}", "roleRef.kind: FieldValueNotSupported"),
            ("{subjects: [{kind: ServiceAccount, name: a}]}", "subjects[0].namespace: FieldValueRequired"),
            ("{subjects: [{kind: user, name: a}]}", "subjects[0].kind: FieldValueNotSupported"),
        ];
        assert_errors(BINDING, &cases);
    }

    #[test]
    fn a_binding_that_was_stored_without_an_api_group_can_be_updated() {
        assert_eq!(update(BINDING, "{roleRef: {apiGroup: rbac.authorization.k8s.io}}").errors, [""; 0]);
        assert_eq!(update(BINDING, "{roleRef: {name: edit}}").errors, ["roleRef: FieldValueInvalid"]);
    }
}
