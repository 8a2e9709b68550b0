//! The parameters that `--set key=value` may change. Each has a type and bounds, which the error
//! for an invalid value names.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use itertools::Itertools;
use serde_json::Value;

use crate::failure::ExperimentError;

/// A value for each size of run.
#[derive(Clone, Copy, Debug)]
pub struct Scaled<T> {
    /// The value with `--quick`.
    pub quick: T,
    /// The value with neither `--quick` nor `--full`.
    pub normal: T,
    /// The value with `--full`.
    pub full: T,
}

impl<T: Copy> Scaled<T> {
    /// Uses one value for every size of run.
    pub const fn same(value: T) -> Scaled<T> {
        Scaled { quick: value, normal: value, full: value }
    }

    /// Returns the value for this size of run.
    pub fn of(&self, scale: Scale) -> T {
        match scale {
            Scale::Quick => self.quick,
            Scale::Normal => self.normal,
            Scale::Full => self.full,
        }
    }
}

/// The size of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    /// The run takes seconds, shows the effects and gives rough figures.
    Quick,
    /// The default size, between the other two.
    Normal,
    /// The run gives figures that are good enough to quote.
    Full,
}

impl Scale {
    /// Returns the name that `machine.json` uses.
    pub fn name(self) -> &'static str {
        match self {
            Scale::Quick => "quick",
            Scale::Normal => "normal",
            Scale::Full => "full",
        }
    }
}

/// A parameter's type, default and inclusive bounds.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A whole number.
    Number { default: Scaled<u64>, min: u64, max: u64 },
    /// A number with a fraction.
    Decimal { default: Scaled<f64>, min: f64, max: f64 },
    /// `true` or `false`.
    Flag { default: bool },
    /// One of a few words.
    Choice { default: &'static str, of: &'static [&'static str] },
    /// Some of a few words, separated by commas.
    Choices { default: &'static str, of: &'static [&'static str] },
    /// Whole numbers, separated by commas: the points of a sweep.
    Numbers { default: Scaled<&'static [u64]>, min: u64, max: u64 },
}

/// An input of an experiment that the command line can set.
#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    /// The name, in lower case with underscores.
    pub name: &'static str,
    /// Type, default and bounds.
    pub kind: Kind,
    /// The unit of the value. It is empty if there is no useful unit.
    pub unit: &'static str,
    /// A few words on the parameter's effect.
    pub help: &'static str,
}

/// A [`Kind::Number`] with its bounds, for an experiment's table.
pub const fn number(
    name: &'static str,
    default: Scaled<u64>,
    bounds: RangeInclusive<u64>,
    unit: &'static str,
    help: &'static str,
) -> Parameter {
    let min = *bounds.start();
    let max = *bounds.end();
    Parameter { name, kind: Kind::Number { default, min, max }, unit, help }
}

/// A [`Kind::Numbers`] with the bounds of each.
pub const fn numbers(
    name: &'static str,
    default: Scaled<&'static [u64]>,
    bounds: RangeInclusive<u64>,
    unit: &'static str,
    help: &'static str,
) -> Parameter {
    let min = *bounds.start();
    let max = *bounds.end();
    Parameter { name, kind: Kind::Numbers { default, min, max }, unit, help }
}

/// A [`Kind::Decimal`] with its bounds.
pub const fn decimal(
    name: &'static str,
    default: Scaled<f64>,
    bounds: RangeInclusive<f64>,
    unit: &'static str,
    help: &'static str,
) -> Parameter {
    let min = *bounds.start();
    let max = *bounds.end();
    Parameter { name, kind: Kind::Decimal { default, min, max }, unit, help }
}

/// A [`Kind::Flag`].
pub const fn flag(name: &'static str, default: bool, help: &'static str) -> Parameter {
    Parameter { name, kind: Kind::Flag { default }, unit: "", help }
}

/// A [`Kind::Choice`] whose default is the first of the words.
pub const fn choice(
    name: &'static str,
    of: &'static [&'static str],
    help: &'static str,
) -> Parameter {
    Parameter { name, kind: Kind::Choice { default: of[0], of }, unit: "", help }
}

/// Uses one number for every size of run.
pub const fn same(value: u64) -> Scaled<u64> {
    Scaled::same(value)
}

/// A number for each size of run.
pub const fn scaled<T>(quick: T, normal: T, full: T) -> Scaled<T> {
    Scaled { quick, normal, full }
}

/// The points of a sweep, with fewer of them in a quick run.
pub const fn sweep(quick: &'static [u64], normal: &'static [u64]) -> Scaled<&'static [u64]> {
    Scaled { quick, normal, full: normal }
}

impl Parameter {
    /// Formats the parameter's line in the output of `list`.
    pub fn describe(&self) -> String {
        let default = shown(&self.default(Scale::Normal));
        format!("{}={default}: {} ({})", self.name, self.help, self.bounds())
    }

    fn bounds(&self) -> String {
        let unit = if self.unit.is_empty() { String::new() } else { format!(" {}", self.unit) };
        match self.kind {
            Kind::Number { min, max, .. } => format!("{min} to {max}{unit}"),
            Kind::Decimal { min, max, .. } => format!("{min} to {max}{unit}"),
            Kind::Flag { .. } => "true or false".to_owned(),
            Kind::Choices { of, .. } => format!("some of {}, separated by commas", of.join(", ")),
            Kind::Choice { of, .. } => format!("one of {}", of.join(", ")),
            Kind::Numbers { min, max, .. } => {
                format!("numbers from {min} to {max}{unit}, separated by commas")
            }
        }
    }

    /// Returns the value that applies unless the command line sets one.
    pub fn default(&self, scale: Scale) -> Value {
        match self.kind {
            Kind::Number { default, .. } => default.of(scale).into(),
            Kind::Decimal { default, .. } => default.of(scale).into(),
            Kind::Flag { default } => default.into(),
            Kind::Choice { default, .. } | Kind::Choices { default, .. } => default.into(),
            Kind::Numbers { default, .. } => default.of(scale).to_vec().into(),
        }
    }

    /// Whether every default is within the bounds.
    #[cfg(test)]
    pub fn is_consistent(&self) -> bool {
        let scales = [Scale::Quick, Scale::Normal, Scale::Full];
        scales.iter().all(|scale| self.parse(&shown(&self.default(*scale))).is_ok())
    }

    fn parse(&self, text: &str) -> Result<Value, ExperimentError> {
        let parsed = match self.kind {
            Kind::Number { min, max, .. } => bounded(text, min, max).map(Value::from),
            Kind::Decimal { min, max, .. } => bounded(text, min, max).map(Value::from),
            Kind::Flag { .. } => text.parse::<bool>().ok().map(Value::from),
            Kind::Choices { of, .. } => {
                text.split(',').all(|word| of.contains(&word)).then(|| Value::from(text))
            }
            Kind::Choice { of, .. } => of.contains(&text).then(|| Value::from(text)),
            Kind::Numbers { min, max, .. } => {
                let numbers = text.split(',').map(|part| bounded(part.trim(), min, max));
                numbers.collect::<Option<Vec<u64>>>().map(Value::from)
            }
        };
        parsed.ok_or_else(|| {
            let name = self.name;
            let bounds = self.bounds();
            ExperimentError::Usage(format!("--set {name}={text}: {name} must be {bounds}"))
        })
    }
}

fn bounded<T: std::str::FromStr + PartialOrd>(text: &str, min: T, max: T) -> Option<T> {
    let value = text.replace('_', "").parse().ok()?;
    (min <= value && value <= max).then_some(value)
}

/// Formats a value in the syntax of `--set`.
pub fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(list) => list.iter().map(shown).join(","),
        other => other.to_string(),
    }
}

/// A `key=value` from the command line that has not been validated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    key: String,
    value: String,
}

impl std::str::FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Setting, String> {
        let (key, value) = text.split_once('=').ok_or("want key=value")?;
        Ok(Setting { key: key.trim().to_owned(), value: value.trim().to_owned() })
    }
}

impl Setting {
    /// Whether the key names this parameter. A plain `NAME` applies to every experiment, and
    /// `EXPERIMENT.NAME` to only one.
    fn applies_to(&self, experiment: Declared, parameter: &Parameter) -> bool {
        match self.key.split_once('.') {
            Some((prefix, name)) => prefix == experiment.name && name == parameter.name,
            None => self.key == parameter.name,
        }
    }
}

/// The parameters that an experiment has.
#[derive(Clone, Copy)]
pub struct Declared {
    /// The name of the experiment.
    pub name: &'static str,
    /// The parameters that `--set` may change.
    pub parameters: &'static [Parameter],
}

/// The parameters of an experiment with their values.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    values: BTreeMap<String, Value>,
    /// The names of the parameters that the command line has set.
    set: Vec<String>,
}

impl Parameters {
    /// Takes the defaults and applies the settings that name a parameter of the experiment.
    ///
    /// # Errors
    /// Fails if a value has the wrong type or is out of bounds.
    pub fn new(
        experiment: Declared,
        scale: Scale,
        settings: &[Setting],
    ) -> Result<Parameters, ExperimentError> {
        let mut parameters = Parameters::default();
        for parameter in experiment.parameters {
            let mut value = parameter.default(scale);
            let last_setting =
                settings.iter().rfind(|setting| setting.applies_to(experiment, parameter));
            if let Some(setting) = last_setting {
                value = parameter.parse(&setting.value)?;
                parameters.set.push(parameter.name.to_owned());
            }
            parameters.values.insert(parameter.name.to_owned(), value);
        }
        Ok(parameters)
    }

    /// Returns all values by parameter name.
    pub fn values(&self) -> &BTreeMap<String, Value> {
        &self.values
    }

    /// Whether the command line set one of these.
    pub fn is_any_set(&self, names: &[&str]) -> bool {
        self.set.iter().any(|name| names.contains(&name.as_str()))
    }

    /// A [`Kind::Number`].
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).as_u64().expect("a parameter of kind Number")
    }

    /// Returns a [`Kind::Number`] as a `usize`.
    pub fn length(&self, name: &str) -> usize {
        usize::try_from(self.number(name)).expect("usize is 64 bits")
    }

    /// A [`Kind::Number`] whose bounds fit the protocol's 32 bits.
    pub fn small(&self, name: &str) -> i32 {
        i32::try_from(self.number(name)).expect("bounded by the table")
    }

    /// A [`Kind::Decimal`] that counts seconds.
    pub fn seconds(&self, name: &str) -> Duration {
        Duration::from_secs_f64(self.decimal(name))
    }

    /// A [`Kind::Decimal`].
    pub fn decimal(&self, name: &str) -> f64 {
        self.get(name).as_f64().expect("a parameter of kind Decimal")
    }

    /// A [`Kind::Flag`].
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).as_bool().expect("a parameter of kind Flag")
    }

    /// A [`Kind::Choice`], or the words of a [`Kind::Choices`] with their commas.
    pub fn choice(&self, name: &str) -> &str {
        self.get(name).as_str().expect("a parameter of kind Choice")
    }

    /// A [`Kind::Numbers`].
    pub fn numbers(&self, name: &str) -> Vec<u64> {
        let list = self.get(name).as_array().expect("a parameter of kind Numbers");
        list.iter().map(|value| value.as_u64().expect("a number")).collect()
    }

    fn get(&self, name: &str) -> &Value {
        self.values.get(name).unwrap_or_else(|| panic!("{name} is not in the experiment's table"))
    }
}

/// Checks that every setting names a parameter of at least one of the experiments.
///
/// # Errors
/// Fails for an unknown parameter. The message lists the known ones.
pub fn check_keys(experiments: &[Declared], settings: &[Setting]) -> Result<(), ExperimentError> {
    for setting in settings {
        let has_parameter = |experiment: &Declared| {
            experiment.parameters.iter().any(|parameter| setting.applies_to(*experiment, parameter))
        };
        if experiments.iter().any(has_parameter) {
            continue;
        }
        let names = |experiment: &Declared| {
            experiment.parameters.iter().map(|parameter| parameter.name).join(", ")
        };
        let known = experiments
            .iter()
            .map(|experiment| format!("for {}: {}", experiment.name, names(experiment)))
            .join("; ");
        let key = &setting.key;
        return Err(ExperimentError::Usage(format!(
            "--set {key}: no such parameter; there are, {known}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: Parameter = number("record_size", same(1024), 0..=1 << 20, "bytes", "of a value");
    const POINTS: Scaled<&[u64]> = Scaled { quick: &[1], normal: &[1, 10], full: &[1, 10, 100] };
    const SWEEP: Parameter = numbers("sweep", POINTS, 1..=1000, "", "points");
    const EXPERIMENT: Declared = Declared { name: "test", parameters: &[SIZE, SWEEP] };

    fn parameters(settings: &[&str], scale: Scale) -> Result<Parameters, ExperimentError> {
        let settings: Result<Vec<Setting>, String> =
            settings.iter().map(|text| text.parse()).collect();
        let settings = settings.map_err(ExperimentError::Usage)?;
        check_keys(&[EXPERIMENT], &settings)?;
        Parameters::new(EXPERIMENT, scale, &settings)
    }

    #[test]
    fn values_are_typed_and_bounded() {
        let set = parameters(&["record_size=1_023", "sweep=1, 1000"], Scale::Quick);
        let set = set.expect("both are fine");
        assert_eq!(set.number("record_size"), 1023);
        assert_eq!(set.numbers("sweep"), [1, 1000]);
        assert!(set.is_any_set(&["record_size"]));
        let unset = parameters(&[], Scale::Quick).expect("defaults");
        assert_eq!((unset.number("record_size"), unset.numbers("sweep")), (1024, vec![1]));
        assert!(!unset.is_any_set(&["record_size"]));
        let named = parameters(&["test.sweep=7"], Scale::Quick).expect("it is of this one");
        assert_eq!(named.numbers("sweep"), [7]);
        assert!(parameters(&["other.sweep=7"], Scale::Quick).is_err());
        let full = parameters(&[], Scale::Full).expect("defaults");
        assert_eq!(full.numbers("sweep"), [1, 10, 100]);
    }

    #[test]
    fn errors_name_the_parameter_and_its_bounds() {
        let cases = [
            ("record_size=-1", "record_size must be 0 to 1048576 bytes"),
            ("record_size=1048577", "record_size must be 0 to 1048576 bytes"),
            ("record_size=many", "record_size must be 0 to 1048576 bytes"),
            ("sweep=1,1001", "sweep must be numbers from 1 to 1000"),
            ("sweep=", "sweep must be numbers from 1 to 1000"),
            ("size=1", "--set size: no such parameter; there are, for test: record_size, sweep"),
            ("size", "want key=value"),
        ];
        for (text, expected) in cases {
            let error = parameters(&[text], Scale::Normal).expect_err("an error").to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
