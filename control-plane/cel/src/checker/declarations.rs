//! The signatures of operators and functions. Upstream: cel-go's `common/stdlib` and `ext`, and
//! `k8s.io/apiserver/pkg/cel/library`, at the versions of `environment.MustBaseEnvSet`.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::types::{Generic, Type};

pub(crate) const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
pub(crate) const RESOURCE_CHECK: &str = "kubernetes.authorization.ResourceCheck";
pub(crate) const QUANTITY: &str = "kubernetes.Quantity";
pub(super) const URL: &str = "kubernetes.URL";
pub(super) const FORMAT: &str = "kubernetes.NamedFormat";

const COMPARABLE: &str = "int uint double bool duration timestamp string bytes";
const ORDER: &str = "_<_ _<=_ _>_ _>=_";

/// Function names, their signature, and the types that `$` in it stands for in turn. `R.(X) Y` is a method of
/// `R` from `X` to `Y`; `A` and `B` are type parameters.
const SIGNATURES: &[(&str, &str, &str)] = &[
    // The standard library.
    ("_?_:_", "(bool, A, A) A", ""),
    ("!_", "(bool) bool", ""),
    ("-_", "($) $", "double int"),
    ("_==_ _!=_", "(A, A) bool", ""),
    (ORDER, "($, $) bool", COMPARABLE),
    (ORDER, "(int, $) bool", "uint double"),
    (ORDER, "(uint, $) bool", "int double"),
    (ORDER, "(double, $) bool", "int uint"),
    ("_+_", "($, $) $", "bytes double duration int list(A) string uint"),
    ("_+_", "(duration, timestamp) timestamp", ""),
    ("_+_ _-_", "(timestamp, duration) timestamp", ""),
    ("_-_", "($, $) $", "double duration int uint"),
    ("_-_", "(timestamp, timestamp) duration", ""),
    ("_*_ _/_", "($, $) $", "double int uint"),
    ("_%_", "($, $) $", "int uint"),
    ("_[_]", "(list(A), int) A", ""),
    ("_[_]", "(map(A, B), A) B", ""),
    ("@in", "(A, $) bool", "list(A) map(A,B)"),
    ("size", "($) int", "bytes list(A) map(A,B) string"),
    ("size", "$.() int", "bytes list(A) map(A,B) string"),
    ("type", "(A) type(A)", ""),
    ("dyn", "(A) dyn", ""),
    ("bool", "($) bool", "bool string"),
    ("bytes", "($) bytes", "bytes string"),
    ("double", "($) double", "double int string uint"),
    ("duration", "($) duration", "duration int string"),
    ("int", "($) int", "int double duration string timestamp uint"),
    ("string", "($) string", "string bool bytes double duration int timestamp uint IP CIDR"),
    ("timestamp", "($) timestamp", "timestamp int string"),
    ("uint", "($) uint", "uint double int string"),
    ("contains endsWith startsWith matches", "string.(string) bool", ""),
    ("matches", "(string, string) bool", ""),
    ("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", "timestamp.() int", ""),
    ("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", "timestamp.(string) int", ""),
    ("getHours getMinutes getSeconds getMilliseconds", "$.() int", "timestamp duration"),
    ("getHours getMinutes getSeconds getMilliseconds", "timestamp.(string) int", ""),
    // Optional types.
    ("optional.of optional.ofNonZeroValue", "(A) optional(A)", ""),
    ("optional.none", "() optional(A)", ""),
    ("optional.unwrap", "(list(optional(A))) list(A)", ""),
    ("unwrapOpt", "list(optional(A)).() list(A)", ""),
    ("value", "optional(A).() A", ""),
    ("hasValue", "optional(A).() bool", ""),
    ("or", "optional(A).(optional(A)) optional(A)", ""),
    ("orValue", "optional(A).(A) A", ""),
    ("first last", "list(A).() optional(A)", ""),
    ("_[?_]", "(list(A), int) optional(A)", ""),
    ("_[?_] _[_]", "(optional(list(A)), int) optional(A)", ""),
    ("_[?_]", "(map(A, B), A) optional(B)", ""),
    ("_[?_] _[_]", "(optional(map(A, B)), A) optional(B)", ""),
    // Strings and regular expressions.
    ("charAt substring", "string.(int) string", ""),
    ("substring", "string.(int, int) string", ""),
    ("indexOf lastIndexOf", "string.(string) int", ""),
    ("indexOf lastIndexOf", "string.(string, int) int", ""),
    ("lowerAscii upperAscii trim", "string.() string", ""),
    ("replace", "string.(string, string) string", ""),
    ("replace", "string.(string, string, int) string", ""),
    ("split findAll", "string.(string) list(string)", ""),
    ("split findAll", "string.(string, int) list(string)", ""),
    ("find", "string.(string) string", ""),
    ("format", "string.(list(dyn)) string", ""),
    ("strings.quote jsonpatch.escapeKey", "(string) string", ""),
    ("join", "list(string).() string", ""),
    ("join", "list(string).(string) string", ""),
    // Lists and sets.
    ("isSorted", "list($).() bool", COMPARABLE),
    ("min max", "list($).() $", COMPARABLE),
    ("sum", "list($).() $", "int uint double duration"),
    ("indexOf lastIndexOf", "list(A).(A) int", ""),
    ("slice", "list(A).(int, int) list(A)", ""),
    ("flatten", "list(list(A)).() list(A)", ""),
    ("flatten", "list(dyn).(int) list(dyn)", ""),
    ("sort", "list($).() list($)", COMPARABLE),
    ("@sortByAssociatedKeys", "list(A).(list($)) list(A)", COMPARABLE),
    ("reverse distinct", "list(A).() list(A)", ""),
    ("lists.range", "(int) list(int)", ""),
    ("sets.contains sets.equivalent sets.intersects", "(list(A), list(A)) bool", ""),
    ("cel.@mapInsert", "(map(A, B), map(A, B)) map(A, B)", ""),
    // Kubernetes' own.
    ("isURL isIP isCIDR ip.isCanonical isQuantity isSemver", "(string) bool", ""),
    ("url", "(string) URL", ""),
    ("getScheme getHost getHostname getPort getEscapedPath", "URL.() string", ""),
    ("getQuery", "URL.() map(string, list(string))", ""),
    ("ip", "(string) IP", ""),
    ("family", "IP.() int", ""),
    ("isUnspecified isLoopback isLinkLocalMulticast isLinkLocalUnicast isGlobalUnicast", "IP.() bool", ""),
    ("cidr", "(string) CIDR", ""),
    ("containsIP", "CIDR.($) bool", "string IP"),
    ("containsCIDR", "CIDR.($) bool", "string CIDR"),
    ("ip", "CIDR.() IP", ""),
    ("prefixLength", "CIDR.() int", ""),
    ("masked", "CIDR.() CIDR", ""),
    ("quantity", "(string) Quantity", ""),
    ("sign", "(Quantity) int", ""),
    ("asInteger", "Quantity.() int", ""),
    ("isInteger", "Quantity.() bool", ""),
    ("asApproximateFloat", "Quantity.() double", ""),
    ("add sub", "Quantity.($) Quantity", "Quantity int"),
    ("isGreaterThan isLessThan", "$.($) bool", "Quantity Semver"),
    ("compareTo", "$.($) int", "Quantity Semver"),
    ("semver", "(string) Semver", ""),
    ("semver", "(string, bool) Semver", ""),
    ("isSemver", "(string, bool) bool", ""),
    ("major minor patch", "Semver.() int", ""),
    ("format.named", "(string) optional(Format)", ""),
    ("format.dns1123Label format.dns1123Subdomain format.dns1035Label", "() Format", ""),
    ("format.dns1123LabelPrefix format.dns1123SubdomainPrefix format.dns1035LabelPrefix", "() Format", ""),
    ("format.qualifiedName format.labelValue format.uri format.uuid", "() Format", ""),
    ("format.byte format.date format.datetime", "() Format", ""),
    ("validate", "Format.(string) optional(list(string))", ""),
    ("path", "Authorizer.(string) PathCheck", ""),
    ("group", "Authorizer.(string) GroupCheck", ""),
    ("serviceAccount", "Authorizer.(string, string) Authorizer", ""),
    ("resource", "GroupCheck.(string) ResourceCheck", ""),
    ("subresource namespace name fieldSelector labelSelector", "ResourceCheck.(string) ResourceCheck", ""),
    ("check", "$.(string) Decision", "PathCheck ResourceCheck"),
    ("allowed errored", "Decision.() bool", ""),
    ("reason error", "Decision.() string", ""),
];

/// One signature of a function.
#[derive(Debug, Clone)]
pub(super) struct Overload {
    pub(super) is_method: bool,
    /// With the receiver first.
    pub(super) parameters: Vec<Type>,
    pub(super) result: Type,
}

/// How many type parameters a signature may have.
pub(super) const TYPE_PARAMETERS: usize = 2;

pub(super) static FUNCTIONS: LazyLock<HashMap<&str, Vec<Overload>>> = LazyLock::new(|| {
    let mut functions: HashMap<_, Vec<_>> = HashMap::new();
    for (names, signature, variants) in SIGNATURES {
        for variant in variants.split(' ') {
            let signature = signature.replace('$', variant);
            let mut words =
                signature.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty());
            let mut parameters: Vec<Type> = std::iter::from_fn(|| next_type(&mut words)).collect();
            let result = parameters.pop().unwrap_or(Type::Error);
            let overload = Overload { is_method: !signature.starts_with('('), parameters, result };
            names.split(' ').for_each(|name| functions.entry(name).or_default().push(overload.clone()));
        }
    }
    functions
});

/// Reads a type in prefix notation.
fn next_type(words: &mut dyn Iterator<Item = &str>) -> Option<Type> {
    Some(match words.next()? {
        "list" => Type::list(next_type(words)?),
        "map" => Type::map(next_type(words)?, next_type(words)?),
        "optional" => Type::optional(next_type(words)?),
        "type" => Type::Generic(Generic::Type, [next_type(words)?].into()),
        "A" => Type::Variable(0),
        "B" => Type::Variable(1),
        "IP" => Type::Opaque("net.IP"),
        "CIDR" => Type::Opaque("net.CIDR"),
        "URL" => Type::Opaque(URL),
        "Quantity" => Type::Opaque(QUANTITY),
        "Semver" => Type::Opaque("kubernetes.Semver"),
        "Format" => Type::Opaque(FORMAT),
        "Authorizer" => Type::Opaque(AUTHORIZER),
        "PathCheck" => Type::Opaque("kubernetes.authorization.PathCheck"),
        "GroupCheck" => Type::Opaque("kubernetes.authorization.GroupCheck"),
        "ResourceCheck" => Type::Opaque(RESOURCE_CHECK),
        "Decision" => Type::Opaque("kubernetes.authorization.Decision"),
        name => primitive(name)?,
    })
}

pub(super) fn primitive(name: &str) -> Option<Type> {
    Some(match name {
        "dyn" => Type::Dyn,
        "null_type" => Type::Null,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "duration" | "google.protobuf.Duration" => Type::Duration,
        "timestamp" | "google.protobuf.Timestamp" => Type::Timestamp,
        _ => return None,
    })
}

/// A type of a signature, with its parameters numbered from `first`.
pub(super) fn instantiate(ty: &Type, first: usize) -> Type {
    match ty {
        Type::Variable(index) => Type::Variable(first + index),
        Type::Generic(generic, parameters) => {
            Type::Generic(*generic, parameters.iter().map(|ty| instantiate(ty, first)).collect())
        }
        _ => ty.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise an expression could pass the checker and then not be evaluated.
    #[test]
    fn every_declared_function_is_implemented() {
        for (name, overloads) in FUNCTIONS.iter().filter(|(name, _)| !name.contains(['_', '@'])) {
            for Overload { is_method, parameters, .. } in overloads {
                crate::functions::find(name, *is_method, parameters.len()).expect(name);
            }
        }
    }
}
