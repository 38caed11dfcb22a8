//! Closes the new server like the lost ones, before it gets any account, package or data.

use super::AGAIN;
use super::sets::Chosen;
use crate::commands::deploy::program::Programs;
use crate::commands::protect::vacancy::Vacancy;
use crate::exit::Failure;
use crate::features::restrictions::remote::Remote;
use crate::output::note;
use crate::progress::during;
use crate::words::terminal_safe;

/// Returns what is left to the operator. A failure ends the restore only for a site that was not public.
pub(super) async fn close(server: &Vacancy, chosen: &Chosen) -> Result<Option<String>, Failure> {
    let Some(restrictions) = &chosen.description.restrictions else { return Ok(None) };
    let adopt = async {
        let program =
            Programs::load(&[]).map_err(|failure| failure.to_string())?.for_machine(&server.machine);
        let remote = Remote { host: &server.host, program: &program.bytes };
        remote.adopt(restrictions.clone(), None).await.map_err(|error| error.to_string())
    };
    let why = match during("restricting who may connect and log in", adopt).await {
        Ok(sentences) => {
            sentences.iter().for_each(|sentence| note(&terminal_safe(sentence)));
            return Ok(None);
        }
        Err(why) => terminal_safe(&why),
    };
    let is_private =
        restrictions.ports.iter().any(|rule| rule.service.is_of(&chosen.site) && !rule.admission.is_public());
    if is_private {
        return Err(Failure::Failed(format!(
            "the site admitted only certain addresses, and stead cannot close the new server to the others: {why}\n{AGAIN}"
        )));
    }
    Ok(Some(format!("Restrict SSH and the other ports as on the old server. stead could not: {why}.")))
}
