//! Closes a new standby like the first server, before it gets any account, package or data.
//!
//! From the first step on, the agents keep it so: see `stead_proto::features::restrictions`.

use super::runner::failed_on_server;
use super::steps::{Server, Steps};
use crate::commands::deploy::program::Programs;
use crate::commands::shared::setup::Goal;
use crate::exit::Failure;
use crate::features::restrictions::remote::Remote;
use crate::output::{note, warn};
use crate::progress;
use crate::words::terminal_safe;
use std::path::PathBuf;

impl Steps<'_> {
    pub(super) async fn close_standby(&self, programs: &[PathBuf]) -> Result<(), Failure> {
        let (first, standby) = (self.first, self.standby);
        if standby.runs_stead {
            return Ok(());
        }
        let programs = Programs::load(programs)?;
        let program_of = |server: &Server| {
            let (program, machine) = (programs.for_machine(&server.survey.machine), &server.survey.machine);
            if program.machine == machine {
                return Ok(program);
            }
            let name = &server.name;
            Err(Failure::Usage(terminal_safe(&format!(
                "{name} needs stead for {machine}: add --program FILE"
            ))))
        };
        let (of_first, of_standby) = (program_of(first)?, program_of(standby)?);
        note(&format!("\nClose {} like {}, which is only read", standby.name, first.name));

        let reading = Remote { host: &first.host, program: &of_first.bytes }.read();
        let mut restrictions = progress::during("measuring who may connect and log in", reading)
            .await
            .map_err(failed_on_server)?;
        if let Some(why) = &restrictions.problem {
            warn(&terminal_safe(&format!(
                "stead cannot measure the ports of {}: {why}. So {} admits only you, until [firewall] names others.",
                first.name, standby.name
            )));
        }
        if self.goal == Goal::Replace {
            restrictions = restrictions.inherited();
        }
        let adopting =
            Remote { host: &standby.host, program: &of_standby.bytes }.adopt(restrictions, first.address);
        let notes = progress::during("restricting the standby", adopting).await.map_err(failed_on_server)?;
        if notes.is_empty() {
            note(&format!("{} is as closed already.", standby.name));
        }
        for sentence in notes {
            note(&terminal_safe(&sentence));
        }
        Ok(())
    }
}
