//! A JWT authenticator as it is configured. Upstream: `JWTAuthenticator` and apis/apiserver/validation.

use std::collections::HashSet;

use reqwest::Url;
use serde::Deserialize;
use skiff_cel::Expression;

use super::claims::{CLAIMS, ClaimMapper, Mapping, USER, Validation};
use crate::egress::{Dialer, Dialers};
use crate::error::Cause;

const BOTH: &str = "claim and expression can't both be set";
const NEITHER: &str = "claim or expression is required";
const NOT_WITH_EXPRESSION: &str = "may not be specified when expression is set";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(in crate::auth) struct JwtAuthenticatorSpec {
    pub(in crate::auth) issuer: IssuerSpec,
    pub(in crate::auth) claim_validation_rules: Vec<ClaimValidationRule>,
    pub(in crate::auth) claim_mappings: ClaimMappings,
    user_validation_rules: Vec<UserValidationRule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(in crate::auth) struct IssuerSpec {
    pub(in crate::auth) url: String,
    #[serde(rename = "discoveryURL")]
    discovery_url: String,
    pub(in crate::auth) certificate_authority: String,
    pub(in crate::auth) audiences: Vec<String>,
    audience_match_policy: String,
    pub(super) egress_selector_type: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(in crate::auth) struct ClaimValidationRule {
    pub(in crate::auth) claim: String,
    pub(in crate::auth) required_value: String,
    pub(in crate::auth) expression: String,
    pub(in crate::auth) message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::auth) struct ClaimMappings {
    pub(in crate::auth) username: PrefixedMapping,
    pub(in crate::auth) groups: PrefixedMapping,
    uid: UidMapping,
    extra: Vec<ExtraMapping>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::auth) struct PrefixedMapping {
    pub(in crate::auth) claim: String,
    pub(in crate::auth) prefix: Option<String>,
    pub(in crate::auth) expression: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct UidMapping {
    claim: String,
    expression: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct ExtraMapping {
    key: String,
    value_expression: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct UserValidationRule {
    expression: String,
    message: String,
}

fn invalid(field: String, value: &str, why: &str) -> Cause {
    Cause::invalid(field, &value.into(), why)
}

impl IssuerSpec {
    /// Where its discovery document is.
    pub(super) fn discovery(&self) -> String {
        match self.discovery_url.as_str() {
            "" => format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/')),
            given => given.to_owned(),
        }
    }

    pub(super) fn validate<'a>(
        &self,
        path: &str,
        earlier: impl Iterator<Item = &'a IssuerSpec>,
        reserved: &[String],
        causes: &mut Vec<Cause>,
    ) {
        let field = |name: &str| format!("{path}.{name}");
        match self.url.as_str() {
            "" => causes.push(Cause::required(field("url"), "")),
            url => causes.extend(validate_url(field("url"), url)),
        }
        if reserved.contains(&self.url) {
            causes.push(invalid(field("url"), &self.url, "URL must not overlap with service-account-issuer"));
        }
        let discovery = self.discovery_url.as_str();
        if !discovery.is_empty() {
            causes.extend(validate_url(field("discoveryURL"), discovery));
            if discovery.trim_end_matches('/') == self.url.trim_end_matches('/') {
                causes.push(invalid(
                    field("discoveryURL"),
                    discovery,
                    "discoveryURL must be different from URL",
                ));
            }
        }
        for other in earlier {
            if other.url == self.url {
                causes.push(Cause::duplicate(field("url"), &self.url));
            }
            if !discovery.is_empty() && other.discovery_url == discovery {
                causes.push(Cause::duplicate(field("discoveryURL"), discovery));
            }
        }
        if self.audiences.is_empty() {
            causes.push(Cause::required(field("audiences"), "at least one audience is required"));
        }
        let mut seen = HashSet::new();
        for (index, audience) in self.audiences.iter().enumerate() {
            let field = field(&format!("audiences[{index}]"));
            if audience.is_empty() {
                causes.push(Cause::required(field, ""));
            } else if !seen.insert(audience) {
                causes.push(Cause::duplicate(field, audience));
            }
        }
        let why = match (self.audience_match_policy.as_str(), self.audiences.len()) {
            ("MatchAny", _) | ("", 0 | 1) => None,
            (_, 0 | 1) => Some("audienceMatchPolicy must be empty or MatchAny for single audience"),
            _ => Some("audienceMatchPolicy must be MatchAny for multiple audiences"),
        };
        causes.extend(why.map(|why| invalid(field("audienceMatchPolicy"), &self.audience_match_policy, why)));
    }

    /// Issuers are dialed from the server, never through the nodes' tunnels.
    pub(super) fn dialer(&self, path: &str, egress: &Dialers) -> Result<Dialer, Cause> {
        let field = format!("{path}.egressSelectorType");
        match self.egress_selector_type.as_str() {
            "" => Ok(Dialer::Direct),
            "controlplane" => Ok(egress.control_plane.clone()),
            "cluster" => egress.cluster.clone().ok_or_else(|| {
                invalid(field, "cluster", "egress-selector-config-file has no such selection")
            }),
            other => Err(Cause::unsupported(field, other, &["cluster", "controlplane"])),
        }
    }
}

fn validate_url(field: String, text: &str) -> Option<Cause> {
    let why = match Url::parse(text) {
        Err(error) => return Some(Cause::invalid(field, &text.into(), error)),
        Ok(url) if !url.username().is_empty() || url.password().is_some() => {
            return Some(invalid(field, "<omitted>", "URL must not contain a username or password"));
        }
        Ok(url) if url.scheme() != "https" => "URL scheme must be https",
        Ok(url) if url.query().is_some() => "URL must not contain a query",
        Ok(url) if url.fragment().is_some() => "URL must not contain a fragment",
        Ok(_) => return None,
    };
    Some(invalid(field, text, why))
}

impl JwtAuthenticatorSpec {
    /// The result is invalid if causes were added.
    pub(super) fn compile(&self, path: &str, causes: &mut Vec<Cause>) -> ClaimMapper {
        let mut mapper = ClaimMapper::default();
        self.compile_claim_rules(path, &mut mapper, causes);
        let ClaimMappings { username, groups, uid, extra } = &self.claim_mappings;
        let field = |name: &str| format!("{path}.claimMappings.{name}");
        if username.claim.is_empty() && username.expression.is_empty() {
            causes.push(Cause::required(field("username"), NEITHER));
        }
        mapper.username = username.compile(field("username"), causes);
        mapper.groups = groups.compile(field("groups"), causes);
        let prefix = uid.expression.is_empty().then(String::new);
        let uid = PrefixedMapping { claim: uid.claim.clone(), prefix, expression: uid.expression.clone() };
        mapper.uid = uid.compile(field("uid"), causes);
        let mut keys = HashSet::new();
        for (index, ExtraMapping { key, value_expression }) in extra.iter().enumerate() {
            let field = |name: &str| field(&format!("extra[{index}].{name}"));
            causes.extend(extra_key_problem(key).map(|why| invalid(field("key"), key, why)));
            if !keys.insert(key) {
                causes.push(Cause::duplicate(field("key"), key));
            }
            let compiled = compile(field("valueExpression"), value_expression, CLAIMS, causes);
            mapper.extra.extend(compiled.map(|expression| (key.clone(), expression)));
        }
        let mut verifying = (self.claim_validation_rules.iter().map(|rule| &rule.expression))
            .chain(extra.iter().map(|extra| &extra.value_expression))
            .chain([&username.expression]);
        if selects(&username.expression, "email") && !verifying.any(|text| selects(text, "email_verified")) {
            let why = "claims.email_verified must be used in claimMappings.username.expression or \
                       claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email \
                       is used in claimMappings.username.expression";
            causes.push(invalid(field("username.expression"), &username.expression, why));
        }
        let mut seen = HashSet::new();
        for (index, UserValidationRule { expression, message }) in
            self.user_validation_rules.iter().enumerate()
        {
            let field = format!("{path}.userValidationRules[{index}].expression");
            if !seen.insert(expression) {
                causes.push(Cause::duplicate(field, expression));
            } else if let Some(expression) = compile(field, expression, USER, causes) {
                mapper.user_rules.push(Validation { expression, message: message.clone() });
            }
        }
        mapper
    }

    fn compile_claim_rules(&self, path: &str, mapper: &mut ClaimMapper, causes: &mut Vec<Cause>) {
        let (mut claims, mut expressions) = (HashSet::new(), HashSet::new());
        for (index, rule) in self.claim_validation_rules.iter().enumerate() {
            let ClaimValidationRule { claim, required_value, expression, message } = rule;
            let path = format!("{path}.claimValidationRules[{index}]");
            let field = |name: &str| format!("{path}.{name}");
            match (claim.is_empty(), expression.is_empty()) {
                (false, false) => causes.push(invalid(path, claim, BOTH)),
                (true, true) => causes.push(Cause::required(path, NEITHER)),
                (false, true) if !message.is_empty() => {
                    causes.push(invalid(field("message"), message, "may not be specified when claim is set"));
                }
                (false, true) if !claims.insert(claim) => {
                    causes.push(Cause::duplicate(field("claim"), claim))
                }
                (false, true) => mapper.required_claims.push((claim.clone(), required_value.clone())),
                (true, false) if !required_value.is_empty() => {
                    causes.push(invalid(field("requiredValue"), required_value, NOT_WITH_EXPRESSION));
                }
                (true, false) if !expressions.insert(expression) => {
                    causes.push(Cause::duplicate(field("expression"), expression));
                }
                (true, false) => {
                    if let Some(expression) = compile(field("expression"), expression, CLAIMS, causes) {
                        mapper.claim_rules.push(Validation { expression, message: message.clone() });
                    }
                }
            }
        }
    }
}

impl PrefixedMapping {
    fn compile(&self, path: String, causes: &mut Vec<Cause>) -> Option<Mapping> {
        let cause = match (self.claim.as_str(), self.expression.as_str(), &self.prefix) {
            ("", "", _) => return None,
            ("", expression, None) => {
                return compile(format!("{path}.expression"), expression, CLAIMS, causes)
                    .map(Mapping::Expression);
            }
            (claim, "", Some(prefix)) => {
                return Some(Mapping::Claim { name: claim.to_owned(), prefix: prefix.clone() });
            }
            ("", _, Some(prefix)) => invalid(format!("{path}.prefix"), prefix, NOT_WITH_EXPRESSION),
            (_, "", None) => Cause::required(
                format!("{path}.prefix"),
                "prefix is required when claim is set. It can be set to an empty string to disable prefixing",
            ),
            _ => invalid(path, "", BOTH),
        };
        causes.push(cause);
        None
    }
}

fn compile(field: String, text: &str, variable: &str, causes: &mut Vec<Cause>) -> Option<Expression> {
    let compiled = match text {
        "" => Err(Cause::required(field, "")),
        _ => Expression::read(text, &[variable])
            .map_err(|why| invalid(field, text, &format!("compilation failed: ERROR: <input>:{why}"))),
    };
    compiled.map_err(|cause| causes.push(cause)).ok()
}

/// Whether an expression has `claims.NAME` or `claims.?NAME` in it.
fn selects(expression: &str, name: &str) -> bool {
    expression.split(CLAIMS).skip(1).filter_map(|after| after.trim_start().strip_prefix('.')).any(|after| {
        let field = after.trim_start().trim_start_matches('?').trim_start();
        field.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next() == Some(name)
    })
}

fn extra_key_problem(key: &str) -> Option<&'static str> {
    let (domain, path) = key.split_once('/').unwrap_or_default();
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let is_path = path.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c));
    let is_under =
        |parent: &&str| domain.strip_suffix(*parent).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'));
    if !domain.split('.').all(is_label) || path.is_empty() || !is_path {
        Some("must be a domain-prefixed path (such as \"acme.io/foo\")")
    } else if key != key.to_ascii_lowercase() {
        Some("must be lowercase")
    } else if ["k8s.io", "kubernetes.io"].iter().any(is_under) {
        Some("k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use")
    } else {
        None
    }
}
