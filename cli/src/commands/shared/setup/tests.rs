//! Interrupts the set-up at every point, and goes on from what the mesh has stored by then. The steps' work on servers is left out.

use super::*;
use crate::agreement::Agreement;
use crate::commands::shared::session::block_on;
use crate::output::HeldNotes;
use crate::sample;
use crate::site_file::SiteFile;
use crate::stored_text::setup::{CHOOSING_HOLDERS, INTERIM_SITE, PROTECTED_SITE};
use stead_proto::site::Site;
use stead_proto::state::{SiteVersion, State};

/// Nothing is left to interrupt in these once they have applied their last version.
const ENDING_WITH_THEIR_RECORD: [Step; 4] =
    [Step::Install, Step::ChooseHolders, Step::ApplySite, Step::Publish];

/// What a step does, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Begin(Step),
    Record(Stage),
    End(Step),
}

struct Mesh {
    state: State,
    site: Site,
    /// Of all runs.
    actions: Vec<Action>,
}

#[test]
fn a_set_up_that_is_interrupted_anywhere_goes_on_and_leaves_no_step_out() {
    for goal in [Goal::Deploy, Goal::Protect, Goal::Replace] {
        let mut undisturbed = Mesh::before(goal);
        undisturbed.run(goal, usize::MAX).unwrap();
        for allowed in 0.. {
            let mut mesh = Mesh::before(goal);
            if mesh.run(goal, allowed).is_ok() {
                assert!(allowed > goal.steps().len(), "each step of {goal:?} was interrupted");
                break;
            }

            mesh.run(goal, usize::MAX).unwrap();

            let actions = &mesh.actions;
            assert_eq!(mesh.stage(goal), Some(Stage::Whole), "{actions:?}");
            assert_eq!(recorded(actions), recorded(&undisturbed.actions), "each version is applied once");
            let first = |action| {
                actions
                    .iter()
                    .position(|done| *done == action)
                    .unwrap_or_else(|| panic!("{action:?} in {actions:?}"))
            };
            for pair in goal.steps().windows(2) {
                assert!(first(Action::End(pair[0])) < first(Action::Begin(pair[1])), "{actions:?}");
            }
        }
    }
}

#[test]
fn a_finished_set_up_only_shows_how_the_site_is_now() {
    let mut mesh = Mesh::before(Goal::Protect);
    mesh.run(Goal::Protect, usize::MAX).unwrap();
    mesh.actions.clear();
    mesh.run(Goal::Protect, usize::MAX).unwrap();
    let again = [Step::ProveBackups, Step::Drill, Step::Away];
    assert_eq!(mesh.actions, again.map(|step| [Action::Begin(step), Action::End(step)]).concat());
}

/// The beginnings of the versions that release 0.18.0 has stored. Never edit one.
#[test]
fn a_run_that_an_older_release_has_interrupted_goes_on_at_its_step() {
    let interim = "# An interim version of `stead protect`. Run that command again to go on.\n# Stage: ";
    let of_deploy =
        "# An interim version of `stead deploy`. It lacks a part of your site file, such as the firewall.\n";
    let choosing = "# The servers that did not serve the site are drained until it has its first holder.\n";
    let written = "# Written by `stead protect`. After a change, run `stead apply` with this file. See docs/site-toml.md.\n";
    for (goal, text, next) in [
        (Goal::Deploy, format!("{of_deploy}{choosing}"), Step::ChooseHolders),
        (Goal::Deploy, of_deploy.into(), Step::ApplySite),
        (Goal::Protect, format!("{of_deploy}{choosing}"), Step::Install),
        (Goal::Protect, format!("{interim}Mesh\n"), Step::CopyFiles),
        (Goal::Protect, format!("{interim}Copies\n"), Step::CopyFiles),
        (Goal::Protect, format!("{interim}Databases\n"), Step::AdoptDatabases),
        (Goal::Protect, format!("{interim}Standby\n"), Step::CopyDatabases),
        (Goal::Protect, format!("{interim}Relay\n"), Step::CopyDatabases),
        (Goal::Protect, written.into(), Step::ProveBackups),
    ] {
        let mut mesh = Mesh::before(goal);
        mesh.store(text.clone());
        mesh.run(goal, usize::MAX).unwrap();
        assert_eq!(mesh.actions[0], Action::Begin(next), "{text}");
    }
}

impl Mesh {
    fn before(goal: Goal) -> Self {
        let mut state = Agreement::of(&sample::healthy()).state().unwrap().clone();
        (state.site, state.site_version) = (Site::default(), 1);
        state.site_history.clear();
        let site = SiteFile::parse("site.toml", &format!("{}[firewall]\n", sample::SITE)).unwrap().site;
        let mut mesh = Self { state, site, actions: Vec::new() };
        if goal == Goal::Replace {
            mesh.store(PROTECTED_SITE.into());
        }
        mesh
    }

    fn stage(&self, goal: Goal) -> Option<Stage> {
        match goal {
            Goal::Deploy => Some(Stage::of_deployment(&self.state, &self.site)),
            Goal::Protect | Goal::Replace => Stage::of(&self.state).unwrap(),
        }
    }

    /// Fails once it has taken the `allowed` number of actions.
    fn run(&mut self, goal: Goal, mut allowed: usize) -> Result<Then, Failure> {
        let _notes = HeldNotes::begin();
        let progress = Progress { goal, stage: self.stage(goal), is_edited: false };
        let run = async |step| {
            let due = stages_of(step).iter().filter(|stage| Some(**stage) > self.stage(goal));
            let records: Vec<Action> = due.map(|stage| Action::Record(*stage)).collect();
            for action in [vec![Action::Begin(step)], records, vec![Action::End(step)]].concat() {
                if action != Action::End(step) || !ENDING_WITH_THEIR_RECORD.contains(&step) {
                    allowed = allowed.checked_sub(1).ok_or_else(|| Failure::Failed("interrupted".into()))?;
                }
                if let Action::Record(stage) = action {
                    self.store(self.text_of(stage));
                }
                self.actions.push(action);
            }
            Ok(Then::GoOn)
        };
        block_on(take(goal.steps().iter().copied(), progress, run))
    }

    fn text_of(&self, stage: Stage) -> String {
        match stage {
            Stage::Formed | Stage::Served => INTERIM_SITE.into(),
            Stage::ChoosingHolders => format!("{INTERIM_SITE}{CHOOSING_HOLDERS}"),
            Stage::Mesh | Stage::Copies | Stage::Databases | Stage::Standby | Stage::Relay => {
                stage.text(&self.site)
            }
            Stage::Whole => PROTECTED_SITE.into(),
        }
    }

    fn store(&mut self, text: String) {
        let (version, site) = (self.state.site_version + 1, self.site.clone());
        (self.state.site, self.state.site_version) = (site.clone(), version);
        self.state
            .site_history
            .push(SiteVersion { version, by: "ann".into(), unix_ms: 0, text, site }.into());
    }
}

/// The versions that a step applies.
const fn stages_of(step: Step) -> &'static [Stage] {
    match step {
        Step::Install => &[Stage::Mesh],
        Step::ChooseHolders => &[Stage::ChoosingHolders, Stage::Served],
        Step::CopyFiles => &[Stage::Copies],
        Step::AdoptDatabases => &[Stage::Databases],
        Step::CopyDatabases => &[Stage::Standby],
        Step::ApplySite | Step::Publish => &[Stage::Whole],
        Step::ProveBackups | Step::Drill | Step::Away => &[],
    }
}

fn recorded(actions: &[Action]) -> Vec<&Action> {
    actions.iter().filter(|action| matches!(action, Action::Record(_))).collect()
}
