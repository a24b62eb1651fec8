//! The fields that a filter can select in intentions.

use filter::Shape::{Int, Map, String, Struct};
use filter::{Record, Shape, Value};

use super::Intention;

#[must_use]
pub fn intention_shape() -> &'static Shape {
    &INTENTION
}

const INTENTION: Shape = Struct(&[
    ("ID", String),
    ("Description", String),
    ("SourceNS", String),
    ("SourceName", String),
    ("DestinationNS", String),
    ("DestinationName", String),
    ("SourcePartition", String),
    ("DestinationPartition", String),
    ("SourcePeer", String),
    ("SourceSamenessGroup", String),
    ("SourceType", String),
    ("Action", String),
    ("Meta", Map(&String)),
    ("Precedence", Int),
]);

impl Record for Intention {
    fn field(&self, name: &str) -> Value<'_> {
        match name {
            "ID" => Value::Str(&self.id),
            "Description" => Value::Str(&self.description),
            "SourceNS" => Value::Str(&self.source_ns),
            "SourceName" => Value::Str(&self.source_name),
            "DestinationNS" => Value::Str(&self.destination_ns),
            "DestinationName" => Value::Str(&self.destination_name),
            "SourcePartition" => Value::Str(&self.source_partition),
            "DestinationPartition" => Value::Str(&self.destination_partition),
            "SourcePeer" => Value::Str(&self.source_peer),
            "SourceSamenessGroup" => Value::Str(&self.source_sameness_group),
            "SourceType" => Value::Str(&self.source_type),
            "Action" => Value::Str(&self.action),
            "Meta" => Value::Map(&self.meta),
            "Precedence" => Value::Int(self.precedence),
            _ => Value::Nil,
        }
    }
}
