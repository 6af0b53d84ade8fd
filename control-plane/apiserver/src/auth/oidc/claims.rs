//! From a verified token's claims to a user: `claimMappings`, `claimValidationRules` and `userValidationRules`.

use serde_json::{Value as Json, json};
use skiff_cel::{Budget, Expression, Scope, Value};

use super::OidcError;
use crate::auth::User;
use crate::request::user::CREDENTIAL_ID;

/// The CEL variables.
pub(super) const CLAIMS: &str = "claims";
pub(super) const USER: &str = "user";
/// Total CEL cost budget for one token.
const MAX_COST: u64 = 1_000_000;

#[derive(Debug)]
pub(super) enum Mapping {
    Claim { name: String, prefix: String },
    Expression(Expression),
}

#[derive(Debug)]
pub(super) struct Validation {
    pub(super) expression: Expression,
    pub(super) message: String,
}

#[derive(Debug, Default)]
pub(super) struct ClaimMapper {
    pub(super) required_claims: Vec<(String, String)>,
    pub(super) claim_rules: Vec<Validation>,
    pub(super) username: Option<Mapping>,
    pub(super) groups: Option<Mapping>,
    pub(super) uid: Option<Mapping>,
    pub(super) extra: Vec<(String, Expression)>,
    pub(super) user_rules: Vec<Validation>,
}

impl ClaimMapper {
    pub(super) fn user(&self, claims: &Json) -> Result<User, OidcError> {
        for (name, value) in &self.required_claims {
            if claims[name].as_str() != Some(value.as_str()) {
                return Err(OidcError::RequiredClaim(name.clone()));
            }
        }
        let budget = Budget::new(MAX_COST);
        let mut claims = claims.clone();
        numbers_to_doubles(&mut claims);
        let input = Input { name: CLAIMS, value: &claims, budget: &budget };
        self.claim_rules.iter().try_for_each(|rule| input.validate(rule))?;
        let mut user = User {
            name: input.text(self.username.as_ref())?,
            uid: input.text(self.uid.as_ref())?,
            groups: input.groups(self.groups.as_ref())?,
            ..User::default()
        };
        // As upstream, a claim that is taken as it is may be empty. No binding can name such a user.
        let is_verbatim = matches!(&self.username, Some(Mapping::Claim { prefix, .. }) if prefix.is_empty());
        if user.name.is_empty() && !is_verbatim {
            return Err(OidcError::Claim { name: "username".to_owned(), expected: "a non-empty string" });
        }
        let is_email = matches!(&self.username, Some(Mapping::Claim { name, .. }) if name == "email");
        if is_email && claims.get("email_verified").is_some_and(|verified| *verified != true) {
            return Err(OidcError::EmailNotVerified);
        }
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = input.texts(expression)?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }
        let info =
            json!({ "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
        let input = Input { name: USER, value: &info, budget: &budget };
        self.user_rules.iter().try_for_each(|rule| input.validate(rule))?;
        Ok(user)
    }
}

/// The one variable of an expression.
struct Input<'a> {
    name: &'static str,
    value: &'a Json,
    budget: &'a Budget,
}

impl Input<'_> {
    fn evaluate(&self, expression: &Expression) -> Result<Json, OidcError> {
        let scope = Scope::new().with(self.name, Value::read(self.value, None));
        let value = expression.run(&scope, self.budget).and_then(|value| value.to_json(self.budget));
        value.map_err(|fault| failed(expression, fault))
    }

    fn validate(&self, rule: &Validation) -> Result<(), OidcError> {
        match self.evaluate(&rule.expression)? {
            Json::Bool(true) => Ok(()),
            Json::Bool(false) => Err(OidcError::Validation {
                expression: rule.expression.text().to_owned(),
                message: rule.message.clone(),
            }),
            _ => Err(failed(&rule.expression, "validation expression must return a boolean")),
        }
    }

    fn text(&self, mapping: Option<&Mapping>) -> Result<String, OidcError> {
        match mapping {
            None => Ok(String::new()),
            Some(Mapping::Claim { name, prefix }) => match self.value[name].as_str() {
                // A bare prefix would give all users with an empty claim the same name.
                Some("") => Ok(String::new()),
                Some(text) => Ok(format!("{prefix}{text}")),
                None => Err(OidcError::Claim { name: name.clone(), expected: "a string" }),
            },
            Some(Mapping::Expression(expression)) => match self.evaluate(expression)? {
                Json::String(text) => Ok(text),
                _ => Err(failed(expression, "expression must return a string")),
            },
        }
    }

    fn texts(&self, expression: &Expression) -> Result<Vec<String>, OidcError> {
        let texts = strings(&self.evaluate(expression)?, "");
        texts.ok_or_else(|| failed(expression, "expression must return a string or a list of strings"))
    }

    fn groups(&self, mapping: Option<&Mapping>) -> Result<Vec<String>, OidcError> {
        match mapping {
            None => Ok(Vec::new()),
            Some(Mapping::Expression(expression)) => self.texts(expression),
            // Without its groups the user would pass rules that are meant to keep one of them out.
            Some(Mapping::Claim { name, .. })
                if self.value.get(name).is_none() && self.value["_claim_names"].get(name).is_some() =>
            {
                Err(OidcError::Distributed(name.clone()))
            }
            Some(Mapping::Claim { name, prefix }) => strings(&self.value[name], prefix).ok_or_else(|| {
                OidcError::Claim { name: name.clone(), expected: "a string or a list of strings" }
            }),
        }
    }
}

fn failed(expression: &Expression, reason: impl ToString) -> OidcError {
    OidcError::Evaluation { expression: expression.text().to_owned(), reason: reason.to_string() }
}

/// Null, a string or a list of strings as a list, with a prefix and without the empty ones.
fn strings(value: &Json, prefix: &str) -> Option<Vec<String>> {
    let list: &[Json] = match value {
        Json::Null => &[],
        Json::Array(list) => list.as_slice(),
        one => std::slice::from_ref(one),
    };
    list.iter().filter(|item| **item != "").map(|item| Some(format!("{prefix}{}", item.as_str()?))).collect()
}

/// Expressions are written against upstream, where every number of a claim is a double.
fn numbers_to_doubles(value: &mut Json) {
    match value {
        Json::Number(number) => *value = number.as_f64().into(),
        Json::Array(items) => items.iter_mut().for_each(numbers_to_doubles),
        Json::Object(fields) => fields.values_mut().for_each(numbers_to_doubles),
        _ => {}
    }
}
