//! Before `stead protect` changes the live server, it starts a throwaway copy of the site on the standby, and compares the pages.
//!
//! **Invariant.** It passes only if a page that works on the live server has been compared, and all such pages are the same.

use super::steps::Steps;
use super::{estimate, recipe};
use crate::exit::Failure;
use crate::features::release::page_comparison::{PageComparison, Reference, front_pages, works};
use crate::output::{note, warn};
use crate::progress;
use crate::words::{lines_for_terminal, list, terminal_safe};
use std::time::Duration;
use stead_deploy::servers::rehearsal::{Recipe, Rehearsal};
use stead_deploy::servers::{RemoteError, application};
use stead_node::base::seed;

/// For an application to start.
pub(super) const WORKS_WITHIN: Duration = Duration::from_secs(120);

/// Why a rehearsal has not passed.
enum Stop {
    Step(RemoteError),
    /// A sentence, and what the application has said.
    Pages(String, String),
}

impl From<RemoteError> for Stop {
    fn from(error: RemoteError) -> Self {
        Self::Step(error)
    }
}

impl Steps<'_> {
    pub(super) async fn rehearse(&self) -> Result<(), Failure> {
        let (live, standby, site) = (&self.first.name, &self.standby.name, self.path.display());
        note(&format!("\nRehearse the site on {standby}, without a network. {live} is only read"));
        self.running.set_step(&format!("Rehearse the site on {standby}"));
        let cause = match Box::pin(self.try_to_rehearse()).await {
            Ok(()) => return Ok(()),
            Err(Stop::Step(error)) => lines_for_terminal(&error.to_string()),
            Err(Stop::Pages(sentence, said)) => {
                note(&lines_for_terminal(&said));
                terminal_safe(&sentence)
            }
        };
        Err(Failure::Failed(format!(
            "the rehearsal has failed: {cause}\nNothing was changed on {live}. Correct {standby}, or add what the site lacks to [release] in \
             {site}, and run the same command again. If the site cannot start without a network, or within two minutes, add --no-rehearsal."
        )))
    }

    async fn try_to_rehearse(&self) -> Result<(), Stop> {
        self.prepare_standby().await?;
        self.install_curl().await?;
        let recipe = recipe::of(self.site(), &self.first.survey);
        let beginning = Rehearsal::begin(&self.first.host, &self.standby.host, &recipe);
        let mut rehearsal = progress::during("starting a sandbox", beginning).await?;
        let result = self.play(&mut rehearsal, &recipe).await;
        let ended = progress::during("removing the sandbox", rehearsal.end()).await;
        result.and(ended.map_err(Stop::Step))
    }

    async fn play(&self, rehearsal: &mut Rehearsal<'_>, recipe: &Recipe) -> Result<(), Stop> {
        if let Some(address) = self.standby.address
            && let Err(error) = rehearsal.connect_servers(address).await
        {
            let cause =
                terminal_safe(&format!("{} could not {}: {}", error.destination, error.step, error.why));
            warn(&format!("{cause}\nSo the copy passes through this machine, which keeps none of it."));
        }
        progress::during("installing packages", rehearsal.install_packages()).await?;
        let (live, urls, mut before) = (self.visit_of_live_server(), front_pages(self.site()), Vec::new());
        for url in &urls {
            before.push(live.page(url).await?);
        }
        let parts = recipe.code.iter().chain(&recipe.data).chain(&recipe.numbered_data);
        let (survey, standby) = (&self.first.survey, &self.standby.host);
        let kb = survey.kb_of(parts.map(|part| &part.path).chain(&recipe.databases).map(String::as_str));
        let copying = progress::during("copying the code and the data", rehearsal.copy_code_and_data());
        estimate::during(standby, kb, copying).await?;
        let mut references = Vec::new();
        for (url, before) in urls.into_iter().zip(before) {
            let reference = Reference { before, after: live.page(&url).await? };
            if works(reference.after.status) {
                references.push((url, reference));
            } else {
                warn(&format!(
                    "{url} is not compared, because it does not work on {} either.",
                    self.first.name
                ));
            }
        }
        if references.is_empty() {
            let sentence =
                format!("no front page works on {}, so there is nothing to compare.", self.first.name);
            return Err(Stop::Pages(sentence, String::new()));
        }
        let copying = progress::during("copying the images", rehearsal.copy_images());
        estimate::during(standby, survey.kb_of_images(), copying).await?;
        let complaints = progress::during("starting the site", rehearsal.start_site()).await?;
        let comparison = PageComparison { site: self.site(), live, standby, references };
        if let Some(difference) =
            progress::during("comparing the pages", comparison.wait(rehearsal, WORKS_WITHIN)).await?
        {
            let sentence = format!("on {}, {difference}.", self.standby.name);
            return Err(Stop::Pages(sentence, complaints + &rehearsal.logs().await?));
        }
        let failed = rehearsal.failed().await?;
        if !failed.is_empty() {
            note(&lines_for_terminal(&rehearsal.logs().await?));
            warn(&terminal_safe(&format!(
                "the pages work without {}, which failed as above. If that happens again in the standby's own rehearsal, `stead away` says no.",
                list(&failed)
            )));
        }
        let urls = Vec::from_iter(comparison.references.iter().map(|(url, _)| url));
        note(&format!("{} showed the same as {} at {}", self.standby.name, self.first.name, list(&urls)));
        let mirrors = self.site().files.values().filter(|spec| spec.mirror().is_some());
        let paths = recipe.code.iter().map(|part| &*part.path).chain(mirrors.map(|spec| &*spec.path));
        Ok(rehearsal.keep(seed::DIRECTORY, &Vec::from_iter(paths)).await?)
    }

    /// Once the standby has all its copies.
    pub(super) async fn remove_seed(&self) -> Result<(), RemoteError> {
        let command = ["rm", "-rf", "--one-file-system", seed::DIRECTORY].map(String::from);
        application::run(&self.standby.host, "remove the rehearsal's copy", &command).await
    }
}
