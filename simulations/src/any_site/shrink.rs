//! Shrinks a failing plan to the steps and features that the failure needs.

use anyhow::Result;
use grapevine_base::config::units::Period;

use super::plan::{DiskLimit, Layout, Plan};
use super::settings;

/// Returns a plan that still `fails`, and that no single simplification keeps failing.
pub(super) fn shrink(mut plan: Plan, fails: &mut dyn FnMut(&Plan) -> Result<bool>) -> Result<Plan> {
    // The search continues at the same position after a success, so that needed parts are not tried again each time.
    let mut position = 0;
    loop {
        let candidates = simplifications(&plan);
        let mut smaller = None;

        for offset in 0..candidates.len() {
            let at = (position + offset) % candidates.len();
            if fails(&candidates[at])? {
                smaller = Some(at);
                break;
            }
        }

        let Some(at) = smaller else { return Ok(plan) };
        position = at;
        plan = candidates[at].clone();
    }
}

/// The valid plans that are one change simpler. Those that save the most time are first.
fn simplifications(plan: &Plan) -> Vec<Plan> {
    const OF_LAYOUT: [fn(&mut Layout); 15] = [
        |layout| layout.nodes = 1,
        |layout| layout.nodes = (layout.nodes - 1).max(1),
        |layout| layout.zones = 1,
        |layout| layout.weights.clear(),
        |layout| layout.second_addresses = false,
        |layout| layout.shared_store = false,
        |layout| layout.cold_store = false,
        |layout| layout.lost_and_found = false,
        |layout| layout.foreign_files = false,
        |layout| {
            layout.disk_limit = DiskLimit::None;
            layout.room_percent = Layout::default().room_percent;
        },
        |layout| layout.tenants = 1,
        |layout| layout.agents = 0,
        |layout| layout.varied_queries = false,
        |layout| layout.search_deletions = false,
        |layout| layout.old_days = layout.old_days.div_ceil(2),
    ];

    let mut all: Vec<Plan> = Vec::new();
    let mut add = |change: &dyn Fn(&mut Plan)| {
        let mut simpler = plan.clone();
        change(&mut simpler);
        if simpler != *plan && !all.contains(&simpler) && settings::check(&simpler).is_ok() {
            all.push(simpler);
        }
    };

    for at in (0..plan.steps.len()).rev() {
        add(&|plan| drop(plan.steps.remove(at)));
    }
    for change in OF_LAYOUT {
        add(&|plan| change(&mut plan.layout));
    }
    for key in plan.config.keys() {
        add(&|plan| drop(plan.config.remove(key)));
    }
    for at in 0..plan.steps.len() {
        add(&|plan| plan.steps[at].nodes.truncate(1));
        add(&|plan| plan.steps[at].wait = Period::ZERO);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::{Plan, shrink};
    use crate::any_site::draw::{Given, draw};
    use crate::any_site::plan::Action;

    #[test]
    fn only_the_steps_and_features_of_the_failure_are_left() {
        let fails = |plan: &Plan| {
            plan.layout.nodes >= 4
                && plan.layout.cold_store
                && plan.steps.iter().any(|step| step.action == Action::Join)
        };

        for plan in (0..).map(|seed| draw(seed, &Given::default())).filter(fails).take(5) {
            assert_eq!(
                shrink(plan, &mut |plan| Ok(fails(plan))).unwrap().to_string(),
                "steps = [\n  { action = \"join\" },\n]\n\n[layout]\ncold_store = true\nnodes = 4\n"
            );
        }
    }
}
