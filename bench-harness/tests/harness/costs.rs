//! The experiment `costs`, whose own checks say that each case did its work.

use crate::support::{folder, json, run, said, values, whole_report};

#[test]
fn each_case_of_a_part_is_checked_and_has_its_figures_and_method() {
    let folder = folder();
    let (out, output) = run(folder.path(), &["costs", "--quick", "--set", "part=hand-over"]);
    assert!(output.status.success(), "{}", said(&output));
    let results = json(&out.join("results.json"));
    assert_eq!(values(&results, "cpu_per_batch", &[("part", "hand-over".into())]).len(), 6);
    let case = ("case", "10 KB, 16 in flight, on another shard".into());
    assert_eq!(values(&results, "p50", &[case]).len(), 1);
    let report = whole_report(&out);
    for text in ["is_handed_over", "A partition on another shard: One connection writes"] {
        assert!(report.contains(text), "{text}: {report}");
    }
}
