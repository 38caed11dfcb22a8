//! Controls the kernel's lease gate, which guards all of the site's addresses and opens for those served
//! here.
//!
//! **Invariant.** An address is claimed only after the gate has opened for it, because an unguarded address
//! would keep answering after its lease. A gate failure is reported to the core, so that another node serves
//! the endpoint, and is retried meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_proto::id::Name;
use stead_proto::limits::LEASE_MAX;
use stead_proto::mesh::{Event, Serving};
use stead_proto::time::{Instant, Span};

use super::addresses::{gated_ports, is_gated};
use super::new_ports::{NewPorts, Planned};
use crate::kernel::gate::{GateError, PacketGate};

/// The retry interval for a gate that did not open. A failing attempt can be slow.
const AGAIN_AFTER: Span = Span::from_ms(1_000);
/// How long after a gate failure this node may serve the endpoint again.
const FAILURE_EXPIRES_AFTER: Span = Span::from_ms(10_000);

/// The gate's state for an endpoint that is served here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GateState {
    Open {
        until: Instant,
    },
    /// The gate never opened; `tried` is the last attempt.
    Closed {
        tried: Instant,
    },
}

/// The gate, if there is one, and its state per endpoint.
#[derive(Debug)]
pub(crate) struct GateControl<G: ?Sized = dyn PacketGate> {
    gate: Option<Box<G>>,
    states: BTreeMap<Name, GateState>,
    /// The failures reported to the core, and when.
    failures: BTreeMap<Name, Instant>,
    /// Addresses that could not be guarded.
    unguarded: BTreeSet<IpAddr>,
    new_ports: NewPorts,
}

impl<G: PacketGate + ?Sized> GateControl<G> {
    pub(crate) fn new(gate: Option<Box<G>>) -> Self {
        Self {
            gate,
            states: BTreeMap::new(),
            failures: BTreeMap::new(),
            unguarded: BTreeSet::new(),
            new_ports: NewPorts::default(),
        }
    }

    /// Guards all `wanted` addresses, whichever node holds them. Stops guarding others unless they are in
    /// use. The ports of a new endpoint may have to wait: see [`NewPorts`].
    pub(crate) fn follow(
        &mut self,
        wanted: &BTreeMap<IpAddr, Vec<u16>>,
        planned: &BTreeMap<IpAddr, Planned>,
        now: Instant,
        in_use: impl Fn(IpAddr) -> bool,
    ) {
        let Some(gate) = &mut self.gate else { return };
        self.new_ports.follow(wanted, planned, &gate.watched(), now);
        for address in gate.watched() {
            if !wanted.contains_key(&address) && !in_use(address) {
                log_failure("remove an address from the lease gate", gate.forget(address));
            }
        }
        for (address, ports) in wanted {
            let ports = if self.new_ports.waits(*address) { &[] } else { ports.as_slice() };
            let guarded = gate.watch(*address).and_then(|()| gate.bind(*address, ports));
            // Log the failure once, not at every change of the site.
            if guarded.is_ok() {
                self.unguarded.remove(address);
            } else if self.unguarded.insert(*address) {
                log_failure("add an address to the lease gate", guarded);
            }
        }
    }

    /// Guards new ports whose first lease has not come in time.
    pub(crate) fn guard_overdue_ports(&mut self, now: Instant) {
        let Some(gate) = &mut self.gate else { return };
        for (address, ports) in self.new_ports.overdue(now) {
            log_failure("add ports to the lease gate", gate.bind(address, &ports));
        }
    }

    /// Opens the gate for a newly served endpoint. Returns whether the address may be claimed.
    pub(crate) fn open(
        &mut self,
        endpoint: &Name,
        serving: &Serving,
        now: Instant,
        events: &mut Vec<Event>,
    ) -> bool {
        let opened = self.try_open(serving, serving.until);
        let state = match &opened {
            Ok(()) => GateState::Open { until: serving.until },
            Err(_) => GateState::Closed { tried: now },
        };
        self.states.insert(endpoint.clone(), state);
        let opens = opened.is_ok();
        self.report(endpoint, opened.err().map(|error| error.to_string()), now, events);
        opens
    }

    /// Extends a lease. Returns true if the gate has only now opened, so that the address may be claimed.
    pub(crate) fn extend(
        &mut self,
        endpoint: &Name,
        serving: &Serving,
        until: Instant,
        now: Instant,
        events: &mut Vec<Event>,
    ) -> bool {
        let state = self.states.get(endpoint).copied().unwrap_or(GateState::Open { until: now });
        let (was_closed, closed) = match state {
            GateState::Closed { tried } if now < tried.after(AGAIN_AFTER) => return false,
            GateState::Closed { .. } => (true, true),
            // Until it has closed, the next renewal may still come in time.
            GateState::Open { until } => (false, until <= now),
        };
        let extended = self.try_open(serving, until);
        let (extends, state) = match &extended {
            Ok(()) => (true, GateState::Open { until }),
            Err(_) if was_closed => (false, GateState::Closed { tried: now }),
            Err(_) => (false, state),
        };
        self.states.insert(endpoint.clone(), state);
        if extends || closed {
            self.report(endpoint, extended.err().map(|error| error.to_string()), now, events);
        }
        extends && was_closed
    }

    /// Closes the gate. On failure, returns how long it may stay open.
    pub(crate) fn close(&mut self, endpoint: &Name, serving: &Serving, now: Instant) -> Option<Span> {
        let state = self.states.remove(endpoint);
        let gate = self.gate.as_mut().filter(|_| is_gated(&serving.spec))?;
        if matches!(state, Some(GateState::Closed { .. })) {
            return None;
        }
        let error = gate.close(serving.spec.address).err()?;
        tracing::error!(%error, "cannot block the address in the kernel: waiting until its lease ends");
        // After an agent restart, the kernel may have a later expiry than the agent knows.
        let latest = serving.until.max(now.after(LEASE_MAX));
        Some(latest.after(gate.slack()).since(now))
    }

    /// Expires old failures, so that the endpoint is tried again.
    pub(crate) fn expire_failures(&mut self, now: Instant, events: &mut Vec<Event>) {
        let states = &self.states;
        self.failures.retain(|endpoint, told| {
            let stays = states.contains_key(endpoint) || now.since(*told) < FAILURE_EXPIRES_AFTER;
            events.extend((!stays).then(|| trouble(endpoint, None)));
            stays
        });
    }

    /// Reports the start and the end of a failure, once each.
    fn report(&mut self, endpoint: &Name, why: Option<String>, now: Instant, events: &mut Vec<Event>) {
        let Some(why) = why else {
            events.extend(self.failures.remove(endpoint).map(|_| trouble(endpoint, None)));
            return;
        };
        if self.failures.insert(endpoint.clone(), now).is_none() {
            tracing::error!(%endpoint, why, "cannot open the lease gate, so this server cannot serve the endpoint");
            events.push(trouble(endpoint, Some(why)));
        }
    }

    fn try_open(&mut self, serving: &Serving, until: Instant) -> Result<(), GateError> {
        if !is_gated(&serving.spec) {
            return Ok(());
        }
        let gate = self.gate.as_mut().ok_or(GateError::Absent)?;
        let address = serving.spec.address;
        // Guarding may have failed when the address became known.
        gate.watch(address)?;
        // New ports join a gate that is open already, so that no packet finds them closed.
        let is_opened_early = self.new_ports.end(address) && gate.set(address, until).is_ok();
        let opened = gate.bind(address, gated_ports(&serving.spec)).and_then(|()| gate.set(address, until));
        if opened.is_err() && is_opened_early {
            log_failure("close the lease gate again", gate.close(address));
        }
        opened
    }
}

fn trouble(endpoint: &Name, text: Option<String>) -> Event {
    Event::Trouble { endpoint: endpoint.clone(), text }
}

fn log_failure(what: &str, result: Result<(), GateError>) {
    if let Err(error) = result {
        tracing::error!(%error, "cannot {what}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::endpoint::new_ports::FIRST_LEASE_WITHIN;
    use stead_proto::dns::Dns;
    use stead_proto::plan::Epoch;
    use stead_proto::site::{Driver, EndpointSpec, HoldingText};

    /// A gate that can be broken.
    #[derive(Debug, Default)]
    struct Fake {
        broken: bool,
        open: BTreeMap<IpAddr, Instant>,
        ports: BTreeMap<IpAddr, Vec<u16>>,
        /// Whether a port was ever bound to a closed address.
        has_refused: bool,
    }

    impl Fake {
        fn works(&self) -> Result<(), GateError> {
            if self.broken { Err(GateError::Busy) } else { Ok(()) }
        }
    }

    impl PacketGate for Fake {
        fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
            self.works()?;
            self.open.entry(address).or_insert(Instant::ZERO);
            Ok(())
        }

        fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError> {
            self.works()?;
            self.has_refused |= !ports.is_empty() && self.open[&address] == Instant::ZERO;
            self.ports.insert(address, ports.into());
            Ok(())
        }

        fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
            self.works()?;
            self.open.remove(&address);
            Ok(())
        }

        fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
            self.works()?;
            self.open.insert(address, until);
            Ok(())
        }

        fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
            self.set(address, Instant::ZERO)
        }

        fn watched(&self) -> Vec<IpAddr> {
            self.open.keys().copied().collect()
        }

        fn slack(&self) -> Span {
            Span::from_ms(100)
        }
    }

    fn at(ms: u64) -> Instant {
        Instant::ZERO.after(Span::from_ms(ms))
    }

    fn serving() -> Serving {
        let spec = EndpointSpec {
            address: std::net::Ipv4Addr::LOCALHOST.into(),
            ports: Vec::new(),
            host: None,
            services: BTreeSet::new(),
            driver: Driver::Vip,
            lease_ms: 350,
            prefer: Vec::new(),
            holding: HoldingText::default(),
            forward: None,
            aliases: Vec::new(),
            lease_mode: Default::default(),
        };
        Serving { epoch: Epoch { plan: 1, rank: 0 }, until: at(350), spec, holding_page: false }
    }

    fn told(events: &mut Vec<Event>) -> Vec<bool> {
        let on = |event| {
            let Event::Trouble { text, .. } = event else { panic!("{event:?}") };
            text.is_some()
        };
        std::mem::take(events).into_iter().map(on).collect()
    }

    /// A DNS endpoint on port 80.
    fn by_name() -> Serving {
        let dns = Dns {
            service: "rfc2136".into(),
            zone: "example.org".into(),
            ttl_s: 60,
            token_file: "/etc/stead/dns.token".into(),
            server: None,
        };
        let mut serving = serving();
        (serving.spec.driver, serving.spec.ports) = (Driver::Dns(dns), vec![80]);
        serving
    }

    /// Follows a site with one endpoint on port 80, and returns whether that port is guarded.
    fn follow(control: &mut GateControl<Fake>, address: IpAddr, first: Option<Planned>, ms: u64) -> bool {
        let planned = BTreeMap::from_iter(first.map(|first| (address, first)));
        control.follow(&[(address, vec![80])].into(), &planned, at(ms), |_| false);
        control.guard_overdue_ports(at(ms));
        control.gate.as_ref().unwrap().ports[&address] == [80]
    }

    #[test]
    fn the_first_holder_of_new_ports_never_closes_them() {
        let (serving, mut control) = (by_name(), GateControl::new(Some(Box::new(Fake::default()))));
        let address = serving.spec.address;
        assert!(!follow(&mut control, address, Some(Planned::Nobody), 0));
        assert!(!follow(&mut control, address, Some(Planned::ThisServer), 60_000));

        assert!(control.open(&"www".parse().unwrap(), &serving, at(60_001), &mut Vec::new()));

        assert!(follow(&mut control, address, Some(Planned::ThisServer), 60_002), "the lease now rules them");
        assert!(!control.gate.unwrap().has_refused);
    }

    #[test]
    fn new_ports_close_if_another_server_is_planned_or_the_first_lease_does_not_come() {
        let (address, late_ms) = (by_name().spec.address, FIRST_LEASE_WITHIN.as_ms());
        for (first, ms) in [(None, 1), (Some(Planned::ThisServer), late_ms), (Some(Planned::Nobody), late_ms)]
        {
            let mut control = GateControl::new(Some(Box::new(Fake::default())));
            assert!(!follow(&mut control, address, Some(Planned::ThisServer), 0));
            assert!(follow(&mut control, address, first, ms), "{first:?}");
        }
    }

    #[test]
    fn guarded_ports_stay_guarded_after_a_restart_and_under_another_address() {
        let (address, other) = (by_name().spec.address, IpAddr::from([127, 0, 0, 2]));
        let of_earlier_agent = Fake { open: [(address, Instant::ZERO)].into(), ..Fake::default() };
        let mut control = GateControl::new(Some(Box::new(of_earlier_agent)));
        assert!(follow(&mut control, address, Some(Planned::ThisServer), 0));
        assert!(follow(&mut control, other, Some(Planned::Nobody), 1));
    }

    #[test]
    fn an_address_is_not_claimed_before_the_gate_has_opened_for_it() {
        let (www, serving, mut events) = ("www".parse().unwrap(), serving(), Vec::new());
        let mut control = GateControl::new(Some(Box::new(Fake { broken: true, ..Fake::default() })));
        assert!(!control.open(&www, &serving, at(0), &mut events));
        assert_eq!(told(&mut events), [true], "the core has to know, so that another node serves it");

        control.gate.as_mut().unwrap().broken = false;
        let mut extend = |ms| control.extend(&www, &serving, at(ms + 350), at(ms), &mut events);
        assert!(!extend(999), "not at each renewal");
        assert!(extend(1_000));
        assert!(!extend(1_100), "it is open already");
        assert_eq!(told(&mut events), [false]);
        assert_eq!(control.gate.as_ref().unwrap().open[&serving.spec.address], at(1_450));
    }

    #[test]
    fn a_gate_that_never_opened_is_closed_without_waiting() {
        let (www, serving, mut events) = ("www".parse().unwrap(), serving(), Vec::new());
        let mut control = GateControl::new(Some(Box::new(Fake { broken: true, ..Fake::default() })));
        control.open(&www, &serving, at(0), &mut events);
        assert_eq!(control.close(&www, &serving, at(10)), None);
        control.expire_failures(at(9_999), &mut events);
        assert_eq!(told(&mut events), [true], "or the endpoint would come back at once");
        control.expire_failures(at(10_000), &mut events);
        assert_eq!(told(&mut events), [false]);
    }

    #[test]
    fn a_gate_that_closes_unexpectedly_is_reported_once() {
        let (www, serving, mut events) = ("www".parse().unwrap(), serving(), Vec::new());
        let mut control = GateControl::new(Some(Box::new(Fake::default())));
        assert!(control.open(&www, &serving, at(0), &mut events));
        control.gate.as_mut().unwrap().broken = true;
        for (ms, expected) in [(100, vec![]), (200, vec![]), (350, vec![true]), (450, vec![])] {
            control.extend(&www, &serving, at(ms + 350), at(ms), &mut events);
            assert_eq!(told(&mut events), expected, "at {ms} ms");
        }
        control.gate.as_mut().unwrap().broken = false;
        control.extend(&www, &serving, at(900), at(550), &mut events);
        assert_eq!(told(&mut events), [false]);

        control.gate.as_mut().unwrap().broken = true;
        let left = control.close(&www, &serving, at(300));
        assert_eq!(left, Some(Span::from_ms(LEASE_MAX.as_ms() + 100)), "the longest lease, and the slack");
    }

    #[test]
    fn without_a_gate_only_endpoints_of_a_command_are_served() {
        let (www, mut serving, mut events) = ("www".parse().unwrap(), serving(), Vec::new());
        let mut control = GateControl::<Fake>::new(None);
        assert!(!control.open(&www, &serving, at(0), &mut events));
        assert_eq!(told(&mut events), [true]);
        control.close(&www, &serving, at(1));
        serving.spec.driver = Driver::Exec(vec!["true".into()]);
        assert!(control.open(&www, &serving, at(2), &mut events));
        assert!(!control.extend(&www, &serving, at(400), at(3), &mut events));
        assert_eq!(control.close(&www, &serving, at(4)), None);
        assert_eq!(told(&mut events), [false]);
    }
}
