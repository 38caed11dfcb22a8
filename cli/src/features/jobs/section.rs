//! Reads and writes `run = "holder"` and its keys in `[service.NAME]`.

use crate::files::document::Table;
use crate::files::site_file::toml_text::{Lines, quoted};
use std::collections::BTreeMap;
use stead_proto::features::jobs::spec::{Job, JobTarget};
use stead_proto::id::Name;
use stead_proto::service::Service;
use stead_proto::site::EndpointSpec;

/// Each check of whether a job runs may cost a process.
const CHECK_EVERY_MS: u32 = 2_000;

/// `None` if the service runs on all servers, or a key is invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, endpoints: &BTreeMap<Name, EndpointSpec>) -> Option<Job> {
    let [run, unit, container, endpoint] = ["run", "unit", "container", "endpoint"].map(|key| table.get(key));
    let word = run.as_ref().map_or(Some("all"), |run| run.text())?.to_ascii_lowercase();
    if word == "all" {
        for value in [unit, container, endpoint].into_iter().flatten() {
            value.complain("only used with run = \"holder\"; add that, or write restart = { unit = \"…\" }");
        }
        return None;
    }
    if word != "holder" {
        run?.complain(format!("unknown place {word:?}; write \"holder\" or \"all\""));
        return None;
    }
    let target = match (unit, container) {
        (Some(unit), None) => {
            let unit = unit.text()?;
            JobTarget::Unit(if unit.contains('.') { unit.into() } else { format!("{unit}.service") })
        }
        (None, Some(container)) => JobTarget::Container(container.text()?.into()),
        (None, None) if table.get("check").is_some() => JobTarget::Check,
        (Some(_), Some(_)) | (None, None) => {
            run?.complain(
                "needs exactly one of `unit` and `container`; write for example unit = \"worker.service\"",
            );
            return None;
        }
    };
    let only = endpoints.keys().next().filter(|_| endpoints.len() == 1 && endpoint.is_none());
    let endpoint =
        only.cloned().or_else(|| table.require("endpoint", "\"www\"")?.parse("name", "\"www\""))?;
    Some(Job { endpoint, target })
}

/// A service whose check is that the job runs.
pub(crate) fn without_check(name: Name, job: &Job) -> Service {
    Service { every_ms: CHECK_EVERY_MS, rise: 1, ..Service::new(name, job.target.check_that_it_runs()) }
}

pub(crate) fn write(lines: &mut Lines, Job { endpoint, target }: &Job) {
    lines.set("run", quoted("holder"));
    match target {
        JobTarget::Unit(unit) => lines.set("unit", quoted(unit)),
        JobTarget::Container(name) => lines.set("container", quoted(name)),
        JobTarget::Check => {}
    }
    lines.set("endpoint", quoted(endpoint.as_str()));
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    const ENDPOINT: &str = "[endpoint.www]\naddress = '192.0.2.100'\nports = [80]\nservices = ['app']\n";

    #[test]
    fn jobs_need_no_check_and_are_written_back() {
        let text = format!(
            "{ENDPOINT}[service.app]\nrun = 'Holder'\nunit = 'app'\ncheck.tcp = 3000\n\
             [service.mail]\nrun = 'holder'\nunit = 'mail.timer'\n[service.queue]\nrun = 'holder'\ncontainer = 'shop-queue-1'\n"
        );
        let site = SiteFile::parse("site.toml", &text).unwrap().site;
        let (name, endpoint) = site.endpoints.first_key_value().unwrap();
        assert_eq!((site.jobs_of(name).count(), site.is_cold(endpoint)), (3, true));
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn all_errors_of_jobs_are_reported_at_once() {
        let text = format!(
            "{ENDPOINT}[service.app]\nunit = 'app'\ncheck.tcp = 80\n[service.b]\nrun = 'leader'\n[service.c]\nrun = 'holder'\n\
             [service.d]\nrun = 'holder'\nunit = '*.service'\nendpoint = 'shop'\n\
             [service.e]\nrun = 'holder'\nunit = 'ssh'\nrestart.unit = 'ssh'\n"
        );
        let problems = SiteFile::parse("site.toml", &text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }

    #[test]
    fn a_tunnel_needs_a_name_and_a_connector_that_runs_only_on_the_holder() {
        let text = "[service.out]\nrun = 'holder'\nunit = 'cloudflared'\n[endpoint.www]\nhost = 'example.org'\nports = [80]\ntunnel = 'out'\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        let endpoint = site.endpoints.values().next().unwrap();
        assert_eq!((endpoint.services.len(), site.is_cold(endpoint)), (1, false));
        let wrong = "[service.out]\ncheck = { tcp = 2000 }\n[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\ntunnel = 'out'\nexec = ['/a']\n";
        let problems = SiteFile::parse("site.toml", wrong).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
