//! A figure is a named measurement. Only figures are compared between runs and quoted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::line::Place;

/// The direction in which a figure improves, which decides how `compare` judges it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    /// The figure follows from the parameters, so any difference is a fault.
    Exact,
    /// Lower is better, as for times and costs.
    Lower,
    /// Higher is better, as for rates.
    Higher,
    /// The figure is reported, but not judged.
    None,
}

/// The unit of a figure, and the direction in which the figure improves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unit {
    /// The name that is recorded.
    pub name: &'static str,
    /// The direction in which the figure improves.
    pub better: Better,
}

impl Unit {
    /// Returns this unit for a figure that is reported, but not judged by `compare`.
    pub const fn told(self) -> Unit {
        Unit { better: Better::None, ..self }
    }
}

/// The units in use; experiments may make others.
pub mod unit {
    use super::{Better, Unit};

    /// Sizes of files that follow from the parameters.
    pub const BYTES: Unit = Unit { name: "bytes", better: Better::Exact };
    /// Logical numbers of records.
    pub const OFFSET: Unit = Unit { name: "offset", better: Better::Exact };
    /// Bytes in a file.
    pub const POSITION: Unit = Unit { name: "position", better: Better::Exact };
    /// Counts that follow from the parameters.
    pub const COUNT: Unit = Unit { name: "count", better: Better::Exact };
    /// Latencies.
    pub const NS: Unit = Unit { name: "ns", better: Better::Lower };
    /// Times of a whole run.
    pub const SECONDS: Unit = Unit { name: "s", better: Better::Lower };
    /// Rates.
    pub const RECORDS_PER_SECOND: Unit = Unit { name: "records/s", better: Better::Higher };
    /// Rates.
    pub const BYTES_PER_SECOND: Unit = Unit { name: "bytes/s", better: Better::Higher };
    /// Costs.
    pub const CPU_SECONDS_PER_GB: Unit = Unit { name: "CPU s/GB", better: Better::Lower };
    /// Shares and ratios, which are reported but not judged.
    pub const RATIO: Unit = Unit { name: "ratio", better: Better::None };
}

/// A figure as it stands in `results.json`; see the [module](super).
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Figure {
    /// The cell that recorded the figure.
    #[serde(flatten)]
    pub place: Place,
    /// The values of all parameters when the figure was recorded.
    pub parameters: BTreeMap<String, Value>,
    /// The name of the figure.
    pub figure: String,
    /// A number or a list of numbers.
    pub value: Value,
    /// The name of the unit.
    pub unit: String,
    /// The direction in which the figure improves.
    pub better: Better,
    /// Whether pauses of the machine have spoiled the figure's turn.
    #[serde(rename = "paused", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

impl Figure {
    /// Returns the value if it is a single number.
    pub fn number(&self) -> Option<f64> {
        self.value.as_f64()
    }
}

/// Whether a figure may have this value: a number or a list of numbers.
pub fn is_measure(value: &Value) -> bool {
    let is_list = |list: &Vec<Value>| list.iter().all(Value::is_number);
    value.is_number() || value.as_array().is_some_and(is_list)
}

/// The file's text: a JSON list, one figure a line.
pub fn to_text(figures: &[Figure]) -> String {
    let lines: Vec<_> = figures
        .iter()
        .map(|figure| serde_json::to_string(figure).expect("figures hold strings and numbers only"))
        .collect();
    format!("[\n{}\n]\n", lines.join(",\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_a_list_and_come_back() {
        let figure = Figure {
            place: Place::example("uring", 2),
            parameters: BTreeMap::from([("record_size".to_owned(), 1024.into())]),
            figure: "base_offsets".to_owned(),
            value: vec![0, 1028].into(),
            unit: unit::OFFSET.name.to_owned(),
            better: unit::OFFSET.better,
            is_paused: false,
        };
        let text = to_text(&[figure.clone(), figure.clone()]);
        let expected = "[\n{\"experiment\":\"test\",\"engine\":\"uring\",\
                        \"tier\":\"device\",\"file_system\":\"ext4\",\"round\":2,\
                        \"parameters\":{\"record_size\":1024},\"figure\":\"base_offsets\",\
                        \"value\":[0,1028],\"unit\":\"offset\",\"better\":\"exact\"},\n";
        assert!(text.starts_with(expected), "{text}");
        let back: Vec<Figure> = serde_json::from_str(&text).expect("a list");
        assert_eq!(back, [figure.clone(), figure]);
        assert_eq!(to_text(&[]), "[\n\n]\n");
    }

    #[test]
    fn measures_are_numbers_and_lists_of_them() {
        assert!(is_measure(&1.5.into()) && is_measure(&vec![1, 2].into()));
        for wrong in [Value::Null, "1".into(), true.into(), vec!["1"].into()] {
            assert!(!is_measure(&wrong), "{wrong}");
        }
    }
}
