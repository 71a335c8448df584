//! Figures of a node's parts. A part names its figures once, and a [`Meter`] writes them for people and for monitoring.

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Figure {
    Count(u64),
    Difference(i64),
    Decimal(f64),
    Flag(bool),
}

/// Receives figures.
///
/// The name has the subject before the dot: `mqtt.sessions` is the metric `outpost_mqtt_sessions`. Names that end in
/// `_total` count since the start; all others are the state at this moment.
pub trait Meter {
    fn record(&mut self, name: &str, value: Figure);

    /// Records a figure that has a value for each value of a label. It appears without any value too.
    fn record_by(&mut self, name: &str, label: &str, values: &[(&str, Figure)]);
}

pub trait Observe {
    fn observe(&self, meter: &mut dyn Meter);
}

impl dyn Meter + '_ {
    /// [`Meter::record`] for any number.
    pub fn set(&mut self, name: &str, value: impl Into<Figure>) {
        self.record(name, value.into());
    }

    /// [`Meter::record_by`] for any numbers.
    pub fn set_by<'k, V: Into<Figure>>(
        &mut self,
        name: &str,
        label: &str,
        values: impl IntoIterator<Item = (&'k str, V)>,
    ) {
        let values: Vec<_> = values.into_iter().map(|(key, value)| (key, value.into())).collect();
        self.record_by(name, label, &values);
    }
}

impl From<u64> for Figure {
    fn from(value: u64) -> Self {
        Self::Count(value)
    }
}

impl From<u32> for Figure {
    fn from(value: u32) -> Self {
        Self::Count(value.into())
    }
}

impl From<usize> for Figure {
    fn from(value: usize) -> Self {
        Self::Count(value as u64)
    }
}

impl From<i64> for Figure {
    fn from(value: i64) -> Self {
        Self::Difference(value)
    }
}

impl From<f64> for Figure {
    fn from(value: f64) -> Self {
        Self::Decimal(value)
    }
}

impl From<bool> for Figure {
    fn from(value: bool) -> Self {
        Self::Flag(value)
    }
}
