//! The fields of the Sparkplug B payload that an edge node needs.

use prost::{Message, Oneof};

use crate::resource::{Resource, Value, ValueType};

const INT8: u32 = 1;
const INT16: u32 = 2;
const INT64: u32 = 4;
const UINT8: u32 = 5;
const UINT64: u32 = 8;
const DOUBLE: u32 = 10;
const BOOLEAN: u32 = 11;
const STRING: u32 = 12;

#[derive(Clone, PartialEq, Message)]
pub struct Payload {
    #[prost(uint64, optional, tag = "1")]
    pub timestamp: Option<u64>,
    #[prost(message, repeated, tag = "2")]
    pub metrics: Vec<Metric>,
    #[prost(uint64, optional, tag = "3")]
    pub seq: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Metric {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, optional, tag = "3")]
    pub timestamp: Option<u64>,
    #[prost(uint32, tag = "4")]
    pub datatype: u32,
    #[prost(bool, tag = "7")]
    pub is_null: bool,
    #[prost(message, optional, tag = "9")]
    pub properties: Option<Properties>,
    #[prost(oneof = "Field", tags = "10, 11, 12, 13, 14, 15")]
    pub value: Option<Field>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Field {
    #[prost(uint32, tag = "10")]
    Int(u32),
    #[prost(uint64, tag = "11")]
    Long(u64),
    #[prost(float, tag = "12")]
    Float(f32),
    #[prost(double, tag = "13")]
    Double(f64),
    #[prost(bool, tag = "14")]
    Boolean(bool),
    #[prost(string, tag = "15")]
    Text(String),
}

#[derive(Clone, PartialEq, Message)]
pub struct Properties {
    #[prost(string, repeated, tag = "1")]
    pub keys: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub values: Vec<Property>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Property {
    #[prost(uint32, tag = "1")]
    pub datatype: u32,
    #[prost(string, optional, tag = "8")]
    pub text: Option<String>,
}

impl Metric {
    pub fn new(name: &str, value_type: ValueType, value: Option<&Value>, now_ms: u64) -> Self {
        let datatype = match (value_type, value) {
            (ValueType::Bool, _) => BOOLEAN,
            (ValueType::Integer, Some(Value::Integer(number)))
                if *number > i128::from(i64::MAX) =>
            {
                UINT64
            }
            (ValueType::Integer, _) => INT64,
            (ValueType::Float, _) => DOUBLE,
            (ValueType::Text | ValueType::Json, _) => STRING,
        };
        let value = value.and_then(|value| match (datatype, value) {
            (BOOLEAN, _) => value.as_bool().map(Field::Boolean),
            (INT64, _) => value.as_i64().map(|number| Field::Long(number as u64)),
            (UINT64, Value::Integer(number)) => u64::try_from(*number).ok().map(Field::Long),
            (DOUBLE, _) => value.as_f64().map(Field::Double),
            _ => Some(Field::Text(value.to_string())),
        });
        Self {
            name: name.into(),
            timestamp: Some(now_ms),
            datatype,
            is_null: value.is_none(),
            properties: None,
            value,
        }
    }

    pub fn of(resource: &Resource, value: Option<&Value>, now_ms: u64) -> Self {
        Self::new(&resource.name, resource.value_type, value, now_ms)
    }

    pub fn with_unit(self, unit: &str) -> Self {
        let values = vec![Property { datatype: STRING, text: Some(unit.into()) }];
        let properties =
            (!unit.is_empty()).then(|| Properties { keys: vec!["engUnit".into()], values });
        Self { properties, ..self }
    }

    /// The value as the payload of a command. An integer without a datatype is signed, as in the birth.
    pub fn command(&self) -> Option<String> {
        Some(match (self.value.as_ref().filter(|_| !self.is_null)?, self.datatype) {
            (Field::Int(number @ ..=0xff), INT8) => (*number as i8).to_string(),
            (Field::Int(number @ ..=0xffff), INT16) => (*number as i16).to_string(),
            (Field::Int(number), UINT8..=UINT64) => number.to_string(),
            (Field::Int(number), _) => (*number as i32).to_string(),
            (Field::Long(number), UINT8..=UINT64) => number.to_string(),
            (Field::Long(number), _) => (*number as i64).to_string(),
            (Field::Float(number), _) => number.to_string(),
            (Field::Double(number), _) => number.to_string(),
            (Field::Boolean(is), _) => is.to_string(),
            (Field::Text(text), _) => text.clone(),
        })
    }
}
