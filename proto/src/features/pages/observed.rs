//! This server's pages in the core: when they are fetched, which server is the reference, and whether another should serve.
//!
//! The holder is the reference, unless it took over with pages that differed. Then the earlier reference stays, and gets the
//! endpoint back when it can serve again. That ends when the operator changes the holder's pages, or orders the move.

use super::entrances::{Entrance, Entrances};
use super::fetch::{Fetch, Fetched, Route};
use super::record::{Record, Visitors};
use super::spec::{PagesSpec, Protocol};
use super::{PagesSeen, SINCE};
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::mesh::{Context, Effect, Task};
use crate::report::{Report, serves};
use crate::site::{EndpointSpec, Site};
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

/// Pages that fail under the visitors' load work on every standby. Such a site moves this rarely from each server.
const HAND_OVER_EVERY: Span = Span::from_ms(300_000);

#[derive(Debug, Default)]
pub(crate) struct OwnPages {
    endpoints: BTreeMap<Name, EndpointPages>,
    /// The version of the site that `endpoints` follow.
    site_version: Option<u64>,
    pub(crate) are_visitors_served: bool,
}

#[derive(Debug, Default)]
struct EndpointPages {
    spec: PagesSpec,
    records: Vec<Record>,
    entrances: Entrances,
    reference: Option<NodeId>,
    is_holder: bool,
    /// Whether the application runs only on the holder, and that is another server.
    is_stopped: bool,
    /// On the holder: the servers that should take over.
    better: Vec<NodeId>,
    handed_over: Option<Instant>,
}

/// One endpoint, as this server sees it now.
struct View<'a> {
    context: Context<'a>,
    name: &'a Name,
    endpoint: &'a EndpointSpec,
    own: &'a Report,
    /// The fresh reports of the other servers.
    peers: Vec<(&'a Report, &'a PagesSeen)>,
}

impl OwnPages {
    /// Runs after each report of this node, and begins at most two requests for each endpoint.
    pub(crate) fn run(&mut self, context: Context<'_>, now: Instant, out: &mut Vec<Effect>) {
        let Context { me, state, peer_table, .. } = context;
        if state.version < SINCE || !state.is_server(me) {
            self.endpoints.clear();
            self.site_version = None;
            return;
        }
        if self.site_version.replace(state.site_version) != Some(state.site_version) {
            self.follow(&state.site);
        }
        let Some(own) = peer_table.last_report(me) else { return };
        for (name, pages) in &mut self.endpoints {
            let Some(endpoint) = state.site.endpoints.get(name) else { continue };
            let reports = context
                .peers()
                .filter(|node| state.is_server(*node))
                .filter_map(|node| peer_table.fresh_report(now, node));
            let peers = reports.filter_map(|report| Some((report, report.pages.get(name)?))).collect();
            let view = View { context, name, endpoint, own, peers };
            pages.take_role(now, own.holds(name));
            pages.is_stopped = !pages.is_holder && state.site.is_cold(endpoint);
            if pages.is_stopped {
                pages.records.iter_mut().for_each(Record::forget);
                (pages.entrances, pages.reference) = Default::default();
                continue;
            }
            pages.compare(&view, now);
            if !serves(own, endpoint) {
                pages.records.iter_mut().for_each(Record::suspend);
                (pages.entrances, pages.better) = Default::default();
                continue;
            }
            pages.find_better(&view, now);
            // Visitors may never ask for the pages that the operator has listed.
            let is_served =
                self.are_visitors_served && pages.is_holder && !state.site.pages.contains_key(name);
            let own =
                pages.begin_own(&view, now, if is_served { Visitors::Served } else { Visitors::NotSeen });
            let fetches = own.into_iter().chain(pages.begin_entrance(&view, now));
            out.extend(fetches.map(|fetch| Effect::Task(Task::FetchPage(Box::new(fetch)))));
        }
    }

    /// Keeps what is known of the pages that the site still has.
    fn follow(&mut self, site: &Site) {
        let mut before = core::mem::take(&mut self.endpoints);
        for name in site.endpoints.keys() {
            let mut pages = before.remove(name).unwrap_or_default();
            let mut known = core::mem::take(&mut pages.records);
            for page in site.pages_of(name) {
                let kept = known.extract_if(.., |record| record.page == page).next();
                pages.records.push(kept.unwrap_or_else(|| Record::new(page)));
            }
            pages.records.iter_mut().for_each(Record::expedite);
            pages.spec = site.pages.get(name).cloned().unwrap_or_default();
            if !pages.records.is_empty() {
                self.endpoints.insert(name.clone(), pages);
            }
        }
    }

    /// Makes all pages count as not checked.
    pub(crate) fn suspend(&mut self) {
        self.endpoints.values_mut().flat_map(|pages| &mut pages.records).for_each(Record::suspend);
    }

    pub(crate) fn take(&mut self, now: Instant, Fetched { fetch, result }: Fetched) {
        let Some(pages) = self.endpoints.get_mut(&fetch.endpoint) else { return };
        if let Some(entrance) = Entrance::of(fetch.route, fetch.page.port) {
            return pages.entrances.take(now, entrance, result.is_ok());
        }
        let record = pages.records.iter_mut().find(|record| record.page == fetch.page);
        if record.is_some_and(|record| record.take(now, result, &pages.spec.ignore)) && pages.is_holder {
            pages.reference = None;
        }
    }

    pub(crate) fn seen(&self, now: Instant) -> BTreeMap<Name, PagesSeen> {
        let seen = |pages: &EndpointPages| PagesSeen {
            pages: pages.records.iter().map(|record| record.seen(now)).collect(),
            reference: pages.reference,
            blocked: pages.entrances.failing(false),
            unforwarded: pages.entrances.failing(true),
        };
        let running = self.endpoints.iter().filter(|(_, pages)| !pages.is_stopped);
        running.map(|(name, pages)| (name.clone(), seen(pages))).collect()
    }

    /// Whether this server, as the holder, should hand the endpoint to `node`.
    pub(crate) fn are_better_on(&self, endpoint: &Name, node: NodeId) -> bool {
        self.endpoints.get(endpoint).is_some_and(|pages| pages.better.contains(&node))
    }
}

/// Whether this server should let the others take over first.
pub(crate) fn goes_last(context: Context<'_>, endpoint: &Name) -> bool {
    context.peer_table.last_report(context.me).is_some_and(|own| own.has_bad_pages(endpoint))
        && !is_ordered_to(context.state, endpoint, context.me)
}

/// Whether `stead move` is moving the endpoint to `node`.
fn is_ordered_to(state: &State, endpoint: &Name, node: NodeId) -> bool {
    let last_line = state
        .incidents
        .open(&IncidentKind::Move(endpoint.clone()))
        .and_then(|incident| incident.lines.last());
    matches!(last_line.and_then(|line| line.remark.as_ref()), Some(IncidentText::Ordered { to, .. }) if *to == state.name_of(node))
}

impl View<'_> {
    /// Only the log's holder counts, because any peer can claim a lease.
    fn holder(&self) -> Option<(NodeId, &PagesSeen)> {
        let first = self.context.state.plans.get(self.name)?.seats.first()?.node;
        let (_, seen) =
            self.peers.iter().find(|(report, _)| report.from == first && report.holds(self.name))?;
        Some((first, *seen))
    }

    fn healthy_peers(&self) -> impl Iterator<Item = (NodeId, &PagesSeen)> + Clone {
        let healthy = self.peers.iter().filter(|(report, _)| serves(report, self.endpoint));
        healthy.map(|(report, seen)| (report.from, *seen))
    }

    /// A request may write a session into the standby's copy of a SQLite database, unless the operator has chosen the pages.
    fn may_standby_get_pages(&self) -> bool {
        let site = &self.context.state.site;
        site.pages.contains_key(self.name) || site.files_written_by(self.name).next().is_none()
    }
}

impl EndpointPages {
    fn take_role(&mut self, now: Instant, is_holder: bool) {
        if self.is_holder == is_holder {
            return;
        }
        if !core::mem::take(&mut self.better).is_empty() {
            self.handed_over = Some(now);
        }
        self.is_holder = is_holder;
        self.records.iter_mut().for_each(Record::expedite);
    }

    fn compare(&mut self, view: &View<'_>, now: Instant) {
        let Context { me, state, .. } = view.context;
        let holder = view.holder().filter(|_| !self.is_holder);
        let reference = if is_ordered_to(state, view.name, me) {
            self.handed_over = None;
            None
        } else if self.is_holder {
            self.reference.filter(|_| self.records.iter().any(Record::differs))
        } else {
            holder.map_or(self.reference, |(holder, seen)| seen.reference.or(Some(holder)))
        };
        self.reference =
            reference.filter(|node| state.is_server(*node) && view.context.peers().any(|peer| peer == *node));
        let of_reference = view.peers.iter().find(|(report, _)| Some(report.from) == self.reference);
        for record in &mut self.records {
            match of_reference.and_then(|(_, seen)| seen.page(&record.url)) {
                Some(page) => record.compare(now, page, &self.spec.ignore),
                None if self.reference.is_none() => record.forget_difference(),
                None => {}
            }
            if holder.and_then(|(_, seen)| seen.page(&record.url)).is_some_and(|page| page.has_failed()) {
                record.excuse_failure(now);
            }
            let port = record.page.port;
            record.take_from_outside(
                now,
                holder.and_then(|(holder, seen)| self.entrances.verdict(me, port, holder, seen)),
            );
        }
    }

    /// A server is better if a page works only there, and it has no problem that this one does not have.
    fn find_better(&mut self, view: &View<'_>, now: Instant) {
        if !self.is_holder {
            return;
        }
        for record in &mut self.records {
            let url = record.url.clone();
            let peers = view.healthy_peers().filter_map(|(node, seen)| Some((node, seen.page(&url)?)));
            record.note_leads(now, self.reference, peers);
        }
        let fails_here =
            |url: &str| self.records.iter().any(|record| record.url == url && record.has_failed());
        let is_better = |(node, seen): &(NodeId, &PagesSeen)| {
            let mut problems = seen.problems().filter(|(_, problem)| problem.prevents_serving());
            problems.all(|(page, problem)| problem.is_failure() && fails_here(&page.url))
                && seen.is_checked()
                && self
                    .records
                    .iter()
                    .any(|record| seen.page(&record.url).is_some_and(|page| record.is_better_on(*node, page)))
        };
        let may = self.handed_over.is_none_or(|at| now.since(at) >= HAND_OVER_EVERY);
        self.better =
            view.healthy_peers().filter(|peer| may && is_better(peer)).map(|(node, _)| node).collect();
    }

    fn begin_own(&mut self, view: &View<'_>, now: Instant, visitors: Visitors) -> Option<Fetch> {
        let (every, is_holder) = (Span::from_ms(self.spec.every_ms.into()), self.is_holder);
        let of_holder =
            if is_holder { view.own.pages.get(view.name) } else { view.holder().map(|(_, seen)| seen) };
        // A drill waits for new answers.
        let is_drilled = view.context.state.incidents.open(&IncidentKind::Drill(view.name.clone())).is_some();
        let with_due = self.records.iter_mut().enumerate().map(|(place, record)| {
            let chosen = if is_holder && place == 0 { every } else { every.times(3) };
            let usual = if is_drilled { chosen } else { record.usual_pause(now, chosen, visitors) };
            let on_holder = of_holder.and_then(|seen| seen.page(&record.url));
            let on_peers = view.peers.iter().filter_map(|(_, seen)| seen.page(&record.url));
            (record.due(now, usual, on_holder, on_peers), record)
        });
        let (_, record) = with_due.filter(|(due, _)| *due <= now).min_by_key(|(due, _)| *due)?;
        record.begin(now);
        let route =
            if is_holder || view.may_standby_get_pages() { Route::Here } else { Route::HereWithoutRequest };
        Some(Fetch { endpoint: view.name.clone(), page: record.page.clone(), route })
    }

    /// Only ports that work inside both servers are tried.
    fn begin_entrance(&mut self, view: &View<'_>, now: Instant) -> Option<Fetch> {
        let forwards = self.is_holder && view.endpoint.forward.is_some();
        let mut wanted = Vec::new();
        for (node, seen) in view.healthy_peers().filter(|_| view.endpoint.arrives_at_servers()) {
            let works = |record: &&Record| {
                !record.has_failed() && seen.page(&record.url).is_some_and(|page| !page.has_failed())
            };
            for page in self.records.iter().filter(works).map(|record| &record.page) {
                let direct = Entrance { node, port: page.port, is_forwarded: false };
                wanted.push(direct);
                wanted.extend(
                    (forwards && page.protocol != Protocol::Unknown)
                        .then_some(Entrance { is_forwarded: true, ..direct }),
                );
            }
        }
        // A cold standby has no pages, and perhaps no web server. But its forwarder passes visitors on.
        let Context { me, state, peer_table, .. } = view.context;
        if forwards
            && view.endpoint.arrives_at_servers()
            && state.site.rehearses()
            && state.site.is_cold(view.endpoint)
        {
            let is_up = |node: &NodeId| *node != me && peer_table.fresh_report(now, *node).is_some();
            for node in state.candidates().into_iter().filter(is_up) {
                let pages =
                    self.records.iter().filter(|record| !record.has_failed()).map(|record| &record.page);
                let ports = pages.filter(|page| page.protocol != Protocol::Unknown).map(|page| page.port);
                wanted.extend(ports.map(|port| Entrance { node, port, is_forwarded: true }));
            }
        }
        let Entrance { node, port, is_forwarded } = self.entrances.begin(now, &wanted)?;
        let (address, record) =
            (view.context.peer_address(node)?, self.records.iter().find(|record| record.page.port == port)?);
        let route = if is_forwarded { Route::Forwarded(node, address) } else { Route::Direct(node, address) };
        Some(Fetch { endpoint: view.name.clone(), page: record.page.clone(), route })
    }
}
