//! `doctor` reports each fault of `any-site` as one finding, and its advice ends that finding.

use grapevine_simulations::any_site::diagnosed_sites;
use grapevine_simulations::hunt::Verdict;

use crate::harness::{assert_detects, assert_holds, file, path, search};

#[test]
fn a_consequence_that_is_reported_as_a_cause_is_detected() {
    let (_, text) = diagnosed_sites().into_iter().find(|(name, _)| name.ends_with("forgotten_node")).unwrap();
    let site = file(&text);

    assert_holds(&search(path(&site), ""), 0..1);
    assert_detects(&search(path(&site), ""), 0..1, "reports-effects-as-causes", "Maintenance");
}

mod long {
    use super::{Verdict, diagnosed_sites, file, path, search};

    #[test]
    fn each_fault_is_one_finding_that_its_advice_ends() {
        let mut failed: Vec<String> = Vec::new();

        for (name, text) in diagnosed_sites() {
            let verdict = search(path(&file(&text)), "").judge(0, &[]).unwrap();
            println!("# {name}\n{text}=> {verdict}");

            if !matches!(verdict, Verdict::Held(_)) {
                failed.push(name);
            }
        }
        assert_eq!(failed, [""; 0]);
    }
}
