//! A verified identity: the fields that binding rules select on and the values that they interpolate.

use std::collections::BTreeMap;

use filter::Shape::{List, Map, String as Text, Struct};
use filter::{Entries, Filter, Record, Shape, Value};

/// The bearer of a token, as verified by its auth method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The values for `${…}` in the names of binding rules. Unknown ones are empty.
    pub values: BTreeMap<String, String>,
    pub(super) fields: Fields,
}

/// The fields that selectors can match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fields {
    /// Contains only the claims present in the token.
    Claims {
        value: Claims<String>,
        list: Claims<Vec<String>>,
    },
    ServiceAccount(ServiceAccount),
    /// An IAM role or user. Its other fields are the values of the identity.
    IamEntity {
        tags: Claims<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claims<T>(pub BTreeMap<String, T>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServiceAccount {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

const CLAIMS: Shape = Struct(&[("value", Map(&Text)), ("list", Map(&List(&Text)))]);
const IAM_ENTITY: Shape = Struct(&[
    ("entity_name", Text),
    ("entity_id", Text),
    ("account_id", Text),
    ("entity_path", Text),
    ("entity_tags", Map(&Text)),
]);
const SERVICE_ACCOUNT: Shape =
    Struct(&[("serviceaccount", Struct(&[("namespace", Text), ("name", Text), ("uid", Text)]))]);

impl Identity {
    /// Whether a binding rule with this selector applies. An invalid selector applies to no identity.
    #[must_use]
    pub fn selected(&self, selector: &str) -> bool {
        Filter::parse(selector, self.shape()).is_ok_and(|filter| filter.matches(self))
    }

    pub(super) fn check_selector(&self, selector: &str) -> Result<(), String> {
        Filter::parse(selector, self.shape()).map(|_| ()).map_err(|error| error.to_string())
    }

    fn shape(&self) -> &'static Shape {
        match self.fields {
            Fields::Claims { .. } => &CLAIMS,
            Fields::ServiceAccount(_) => &SERVICE_ACCOUNT,
            Fields::IamEntity { .. } => &IAM_ENTITY,
        }
    }
}

impl Record for Identity {
    fn field(&self, name: &str) -> Value<'_> {
        match (&self.fields, name) {
            (Fields::Claims { value, .. }, "value") => Value::Map(value),
            (Fields::Claims { list, .. }, "list") => Value::Map(list),
            (Fields::ServiceAccount(account), "serviceaccount") => Value::Struct(account),
            (Fields::IamEntity { tags }, "entity_tags") => Value::Map(tags),
            (Fields::IamEntity { .. }, _) => Value::Str(self.values.get(name).map_or("", String::as_str)),
            _ => Value::Nil,
        }
    }
}

impl Record for ServiceAccount {
    fn field(&self, name: &str) -> Value<'_> {
        match name {
            "namespace" => Value::Str(&self.namespace),
            "name" => Value::Str(&self.name),
            "uid" => Value::Str(&self.uid),
            _ => Value::Nil,
        }
    }
}

// This differs from Consul, where `value.team matches "^admins$"` is true for a token without a `team` claim, which
// lets any token from the issuer log in as an admin.
impl Entries for Claims<String> {
    fn entry(&self, key: &str) -> Option<Value<'_>> {
        self.0.get(key).map(|value| Value::Str(value))
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn absent_matches(&self) -> bool {
        false
    }
}

impl Entries for Claims<Vec<String>> {
    fn entry(&self, key: &str) -> Option<Value<'_>> {
        self.0.get(key).map(|values| Value::Strings(values))
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn absent_matches(&self) -> bool {
        false
    }
}
