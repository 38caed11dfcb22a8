//! Health checks and restarts, against real sockets and processes.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::as_conversions)]

use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use stead_node::service::{Children, ServiceError, ServiceEvent, Services};
use stead_proto::health::{Reason, Verdict};
use stead_proto::service::{Check, Restart, RestartHow, Service};
use stead_test_attribute::needs;
use stead_test_needs::{free_port, time_limit};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A generous timeout.
const SOON: Duration = Duration::from_secs(20);

fn tcp(name: &str, port: u16) -> Service {
    Service::new(name.parse().unwrap(), Check::Tcp { port })
}

fn http(name: &str, port: u16) -> Service {
    Service::new(name.parse().unwrap(), Check::http(port, "/health"))
}

fn exec(name: &str, script: &str) -> Service {
    let command = ["/bin/sh", "-c", script].map(Into::into).to_vec();
    let mut service = Service::new(name.parse().unwrap(), Check::Exec { command });
    service.every_ms = 50;
    service
}

fn with_restart(mut service: Service, command: &[&str]) -> Service {
    let how = RestartHow::Command(command.iter().map(|word| (*word).into()).collect());
    service.restart =
        Some(Restart { patience_ms: 5_000, backoff_ms_min: 200, backoff_ms_max: 800, ..Restart::new(how) });
    service
}

async fn run(services: Vec<Service>) -> (Services, Receiver<ServiceEvent>) {
    let (mut running, events) = Services::new();
    running.replace(services).await.unwrap();
    (running, events)
}

/// The next event of `name` whose verdict is `word`.
async fn until(events: &mut Receiver<ServiceEvent>, name: &str, word: &str) -> ServiceEvent {
    let wait = async {
        loop {
            let event = events.recv().await.expect("services run");
            if event.name.as_str() == name && event.verdict.word() == word {
                return event;
            }
        }
    };
    timeout(SOON, wait).await.unwrap_or_else(|_| panic!("{name} did not become {word}"))
}

/// Waits until the service is down and returns the reason.
async fn until_down(services: &Services, name: &str) -> String {
    let latest = || services.snapshot().into_iter().find(|event| event.name.as_str() == name).unwrap();
    until_true(name, || latest().verdict.word() == "down").await;
    latest().reason().unwrap()
}

async fn until_true(what: &str, mut predicate: impl FnMut() -> bool) {
    let started = Instant::now();
    while !predicate() {
        assert!(started.elapsed() < SOON, "{what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// An application that answers with a status of the test's choosing; while that is 0, visitors wait.
/// Dropping it kills it.
struct Application {
    address: SocketAddr,
    status: watch::Sender<u16>,
    /// The number of requests so far.
    asked: Arc<AtomicU32>,
    _task: JoinSet<()>,
}

impl Application {
    async fn start(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let (address, status) = (listener.local_addr().unwrap(), watch::Sender::new(200));
        let (mut task, asked) = (JoinSet::new(), Arc::<AtomicU32>::default());
        task.spawn(answer(listener, status.subscribe(), asked.clone()));
        Self { address, status, asked, _task: task }
    }

    async fn anywhere() -> Self {
        Self::start(SocketAddr::from(([127, 0, 0, 1], 0))).await
    }

    fn port(&self) -> u16 {
        self.address.port()
    }

    fn answer_with(&self, status: u16) {
        self.status.send_replace(status);
    }
}

async fn answer(listener: TcpListener, status: watch::Receiver<u16>, asked: Arc<AtomicU32>) {
    let mut visitors = JoinSet::new();
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        while visitors.try_join_next().is_some() {}
        let (mut status, asked) = (status.clone(), asked.clone());
        visitors.spawn(async move {
            let mut request = [0; 1_024];
            if let Ok(1..) = stream.read(&mut request).await {
                asked.fetch_add(1, Ordering::Relaxed);
            }
            let status = *status.wait_for(|status| *status != 0).await.unwrap();
            let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: 2\r\n\r\nok");
            let _ = stream.write_all(answer.as_bytes()).await;
        });
    }
}

/// A web server process. Logs its PID and start time, then opens its port after the given delay. It uses only what
/// Debian's `perl-base` has.
const WEB_SERVER: &str = r#"
use IO::Socket::INET; $| = 1;
my ($port, $log, $at, $after) = @ARGV;
open(my $uptime, "<", "/proc/uptime"); my ($now) = split " ", <$uptime>;
open(my $f, ">>", $log); print $f "$$ $now\n"; close $f;
select undef, undef, undef, $after;
my $s = IO::Socket::INET->new(LocalAddr => $at, LocalPort => $port, Listen => 50, ReuseAddr => 1) or die $!;
print "listening\n";
while (my $c = $s->accept) { sysread($c, my $r, 1024); print $c "HTTP/1.0 200 OK\r\n\r\nok"; close $c; }
"#;

/// The web server above as a service in the foreground. Whatever the test does, dropping it leaves none running.
struct WebServer {
    directory: TempDir,
    port: u16,
}

impl WebServer {
    async fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), port: free_port() }
    }

    fn log(&self) -> String {
        self.directory.path().join("starts").to_str().unwrap().into()
    }

    fn service(&self) -> Service {
        self.listening("127.0.0.1", "0")
    }

    fn listening(&self, at: &str, after_s: &str) -> Service {
        let (port, log) = (self.port.to_string(), self.log());
        with_restart(http("web", self.port), &["/usr/bin/perl", "-e", WEB_SERVER, &port, &log, at, after_s])
    }

    /// Process ids and times of start, in seconds.
    fn starts(&self) -> Vec<(Pid, f64)> {
        let text = fs::read_to_string(self.log()).unwrap_or_default();
        let parse = |line: &str| {
            let (pid, at) = line.split_once(' ')?;
            Some((Pid::from_raw(pid.parse().ok()?)?, at.parse().ok()?))
        };
        text.lines().filter_map(parse).collect()
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        for (pid, _) in self.starts() {
            let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            if String::from_utf8_lossy(&command).contains(&self.log()) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

fn runs(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

fn percentiles(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort();
    (times[times.len() / 2], times[times.len() * 99 / 100])
}

#[tokio::test]
async fn each_kind_of_check_tells_working_from_broken() {
    let application = Application::anywhere().await;
    let broken = Application::anywhere().await;
    broken.answer_with(500);
    let nobody = free_port();
    let (services, mut events) = run(vec![
        http("http-good", application.port()),
        http("http-bad", broken.port()),
        tcp("tcp-good", application.port()),
        tcp("tcp-bad", nobody),
        exec("exec-good", "exit 0"),
        exec("exec-bad", "echo checking; echo disk full >&2; exit 3"),
    ])
    .await;
    for _ in 0..6 {
        timeout(SOON, events.recv()).await.unwrap();
    }
    let said: Vec<String> =
        services.snapshot().iter().map(|event| format!("{}: {}", event.name, event.verdict)).collect();
    assert_eq!(
        said,
        [
            "exec-bad: down (status 3: checking disk full)",
            "exec-good: healthy",
            "http-bad: down (status 500, expected 200 to 399)",
            "http-good: healthy",
            "tcp-bad: down (nothing is listening: the application is not running)",
            "tcp-good: healthy",
        ]
    );
    services.shutdown(Children::Stop).await;
}

#[tokio::test]
async fn an_application_on_either_address_of_localhost_is_found() {
    let application = Application::start(SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 0))).await;
    for service in [http("web", application.port()), tcp("web", application.port())] {
        let (services, mut events) = run(vec![service]).await;
        until(&mut events, "web", "healthy").await;
        services.shutdown(Children::Stop).await;
    }
}

#[tokio::test]
async fn a_dead_application_is_noticed_within_150_ms() {
    let mut application = Application::anywhere().await;
    let address = application.address;
    let (services, mut events) = run(vec![http("web", address.port())]).await;
    let mut times = Vec::new();
    for round in 0..30 {
        until(&mut events, "web", "healthy").await;
        // Die at another phase between two probes each time.
        sleep(Duration::from_millis(round * 37 % 100)).await;
        let died = Instant::now();
        drop(application);
        let event = until(&mut events, "web", "down").await;
        times.push(died.elapsed());
        assert!(matches!(event.verdict, Verdict::Down { .. }));
        application = Application::start(address).await;
    }
    let (p50, p99) = percentiles(times);
    println!("dead application noticed: p50 {p50:?}, p99 {p99:?} of 30");
    assert!(p99 < time_limit(150), "{p99:?}");
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn a_healthy_application_is_probed_every_two_seconds_and_a_failing_one_at_once() {
    let application = Application::anywhere().await;
    let (services, mut events) = run(vec![http("web", application.port())]).await;
    until(&mut events, "web", "healthy").await;
    let before = application.asked.load(Ordering::Relaxed);
    sleep(Duration::from_millis(6_500)).await;
    let asked = application.asked.load(Ordering::Relaxed) - before;
    assert!((2..=4).contains(&asked), "{asked} times in 6.5 s");
    application.answer_with(500);
    let broke = Instant::now();
    until(&mut events, "web", "down").await;
    assert!(broke.elapsed() < time_limit(2_500), "{:?}", broke.elapsed());
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn the_reported_reason_is_current_and_names_the_target() {
    let port = free_port();
    let (services, mut events) = run(vec![http("web", port)]).await;
    let first = until(&mut events, "web", "down").await.reason().unwrap();
    let application = Application::start(SocketAddr::from(([127, 0, 0, 1], port))).await;
    application.answer_with(400);
    let second = until(&mut events, "web", "down").await.reason().unwrap();
    let at = format!("(http://127.0.0.1:{port}/health)");
    assert_eq!(first, format!("nothing is listening: the application is not running {at}"));
    assert_eq!(second, format!("status 400, expected 200 to 399 {at}"));
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn an_application_that_starts_slowly_is_started_once() {
    let web = WebServer::new().await;
    let (services, mut events) = run(vec![web.listening("127.0.0.1", "3")]).await;
    until(&mut events, "web", "healthy").await;
    assert_eq!(web.starts().len(), 1, "the back-off is 0.2 s");
    // A service that has been healthy gets no start grace period.
    let (pid, _) = web.starts()[0];
    kill_process(pid, Signal::STOP).unwrap();
    until_true("a second start", || web.starts().len() == 2).await;
    services.shutdown(Children::Stop).await;
}

#[tokio::test]
async fn an_application_that_starts_slowly_after_its_restart_command_has_ended_is_started_once() {
    let web = WebServer::new().await;
    let (port, log) = (web.port.to_string(), web.log());
    let in_background = ["/bin/sh", "-c", r#""$@" &"#, "sh"];
    let server = ["/usr/bin/perl", "-e", WEB_SERVER, &port, &log, "127.0.0.1", "3"];
    let service = with_restart(http("web", web.port), &[&in_background[..], &server].concat());
    let (services, mut events) = run(vec![service]).await;
    until(&mut events, "web", "healthy").await;
    assert_eq!(web.starts().len(), 1, "the back-off is 0.2 s");
    // Once it has been healthy, its start is over.
    kill_process(web.starts()[0].0, Signal::KILL).unwrap();
    until_true("a second start", || web.starts().len() == 2).await;
    services.shutdown(Children::Stop).await;
}

#[tokio::test]
async fn an_application_on_any_address_of_this_machine_alone_is_found() {
    let web = WebServer::new().await;
    let (services, mut events) = run(vec![web.listening("127.0.1.1", "0")]).await;
    until(&mut events, "web", "healthy").await;
    services.shutdown(Children::Stop).await;
}

#[tokio::test]
async fn an_application_with_an_untrusted_certificate_can_be_checked() {
    const KEY: &[u8] = include_bytes!("../src/outside/certificates/server.key.der");
    const CERTIFICATE: &[u8] = include_bytes!("../src/outside/certificates/expired.der");
    let provider = stead_node::base::ciphers::provider();
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let (chain, key) = (vec![CERTIFICATE.into()], KEY.try_into().unwrap());
    let config = config.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut application = JoinSet::new();
    application.spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = [0; 1_024];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nok").await;
            let _ = stream.shutdown().await;
        }
    });
    let mut secured = http("secured", port);
    let Check::Http { tls, .. } = &mut secured.check else { panic!("{secured:?}") };
    *tls = true;
    let (services, mut events) = run(vec![secured, http("plain", port)]).await;
    until(&mut events, "secured", "healthy").await;
    let plain = until_down(&services, "plain").await;
    assert!(plain.contains("https://"), "{plain}");
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn an_application_behind_a_unix_socket_can_be_checked() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("app.sock");
    let name = path.to_str().unwrap().to_string();
    let mut page = http("page", 80);
    let Check::Http { socket, .. } = &mut page.check else { panic!("{page:?}") };
    *socket = Some(name.clone());
    let open = Service::new("open".parse().unwrap(), Check::Socket { path: name.clone() });
    let (services, _events) = run(vec![page, open]).await;
    for service in ["page", "open"] {
        let missing = until_down(&services, service).await;
        assert!(missing.contains("not running") && missing.contains(&name), "{missing}");
    }
    let listener = tokio::net::UnixListener::bind(&path).unwrap();
    let mut application = JoinSet::new();
    application.spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1_024];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nok").await;
        }
    });
    for name in ["page", "open"] {
        until_true(name, || {
            services.snapshot().iter().any(|e| e.name.as_str() == name && e.verdict.is_healthy())
        })
        .await;
    }
    drop(application);
    until_down(&services, "page").await;
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn a_service_is_started_as_the_system_starts_one_and_writes_to_no_pipe_of_the_agent() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let directory = tempfile::tempdir().unwrap();
    let noted = directory.path().join("noted");
    let script = format!(
        "exec 3>&1; {{ umask; cat /proc/self/oom_score_adj; readlink /proc/$$/fd/3; }} > {0}.new; mv {0}.new {0}; sleep 30",
        noted.display()
    );
    let service = with_restart(tcp("app", free_port()), &["/bin/sh", "-c", &script]);
    let (services, _events) = run(vec![service]).await;
    until_true("it starts", || noted.exists()).await;
    services.shutdown(Children::Stop).await;
    let text = fs::read_to_string(noted).unwrap();
    let [umask, protection, output] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
    assert_eq!((umask, protection), ("0022", "0"));
    let ours = fs::read_link("/proc/self/fd/1").unwrap();
    assert!(Path::new(output) == ours || output.starts_with("socket:"), "{output}, and ours is {ours:?}");
}

#[needs(release_tier)]
#[tokio::test]
async fn a_hung_application_is_noticed_within_three_seconds() {
    let application = Application::anywhere().await;
    let (services, mut events) = run(vec![http("web", application.port())]).await;
    let mut times = Vec::new();
    for round in 0..10 {
        application.answer_with(200);
        until(&mut events, "web", "healthy").await;
        sleep(Duration::from_millis(round * 37 % 100)).await;
        application.answer_with(0);
        let hung = Instant::now();
        let event = until(&mut events, "web", "down").await;
        times.push(hung.elapsed());
        assert!(matches!(event.verdict, Verdict::Down { reason: Reason::Timeout, .. }));
    }
    let (p50, p99) = percentiles(times);
    println!("hung application noticed: p50 {p50:?}, max {p99:?} of 10");
    assert!(p99 < time_limit(3_000), "{p99:?}");
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn a_pause_shorter_than_two_timeouts_raises_no_alarm() {
    let application = Application::anywhere().await;
    let (services, mut events) = run(vec![http("web", application.port())]).await;
    until(&mut events, "web", "healthy").await;
    for _ in 0..3 {
        application.answer_with(0);
        sleep(Duration::from_millis(600)).await;
        application.answer_with(200);
        sleep(Duration::from_millis(300)).await;
    }
    assert!(events.try_recv().is_err(), "{:?}", services.snapshot());
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn a_fast_application_that_answers_no_visitor_is_down_before_its_checks_fail_and_only_once() {
    let application = Application::anywhere().await;
    let service = with_restart(http("web", application.port()), &["/bin/true"]);
    let (services, mut events) = run(vec![service]).await;
    services.set_cheap_to_move(["web".parse().unwrap()].into());
    until(&mut events, "web", "healthy").await;
    let pause = async || {
        application.answer_with(0);
        // Only a request after the last check counts, and the kernel tells its age in ticks of up to 10 ms.
        sleep(Duration::from_millis(20)).await;
        let mut visitor = TcpStream::connect(application.address).await.unwrap();
        visitor.write_all(b"GET /").await.unwrap();
        (visitor, Instant::now())
    };
    let (_visitor, begun) = pause().await;
    // By the usual rule it would be ailing first, and be restarted.
    assert_eq!(timeout(SOON, events.recv()).await.unwrap().unwrap().verdict.word(), "down");
    application.answer_with(200);
    assert!(begun.elapsed() < time_limit(500), "{:?}", begun.elapsed());
    until(&mut events, "web", "healthy").await;

    let _visitor = pause().await;
    assert_eq!(
        timeout(SOON, events.recv()).await.unwrap().unwrap().verdict.word(),
        "ailing",
        "it is known to pause"
    );
}

#[tokio::test]
async fn a_killed_child_is_restarted_after_its_backoff() {
    let web = WebServer::new().await;
    let (services, mut events) = run(vec![web.service()]).await;
    until(&mut events, "web", "healthy").await;
    let mut back = Vec::new();
    for _ in 0..4 {
        let (pid, _) = *web.starts().last().unwrap();
        let killed = Instant::now();
        kill_process(pid, Signal::KILL).unwrap();
        until(&mut events, "web", "healthy").await;
        back.push(killed.elapsed());
        assert!(!runs(pid));
    }
    let starts = web.starts();
    let gaps: Vec<f64> = starts.windows(2).map(|pair| pair[1].1 - pair[0].1).collect();
    println!("killed child answers again after {back:?}; {gaps:.3?} s between starts");
    // Allow 50 ms of jitter between the spawn and the logged start time.
    for (gap, backoff) in gaps.iter().zip([0.2, 0.4, 0.8, 0.8]) {
        assert!(*gap > backoff - 0.05, "{gap} s where {backoff} s are due");
    }
    assert_eq!(gaps.len(), 4);
    services.shutdown(Children::Stop).await;
    assert!(TcpStream::connect(("127.0.0.1", web.port)).await.is_err(), "it was stopped with the agent");
}

#[tokio::test]
async fn a_hung_child_is_ended_before_the_next_one_starts() {
    let web = WebServer::new().await;
    let (services, mut events) = run(vec![web.service()]).await;
    until(&mut events, "web", "healthy").await;
    let (hung, _) = web.starts()[0];
    kill_process(hung, Signal::STOP).unwrap();
    let stopped = Instant::now();
    let event = until(&mut events, "web", "ailing").await;
    let noticed = stopped.elapsed();
    assert!(matches!(event.verdict, Verdict::Ailing { reason: Reason::Timeout, .. }));
    until(&mut events, "web", "healthy").await;
    println!("stopped child: noticed after {noticed:?}, replaced after {:?}", stopped.elapsed());
    assert!(!runs(hung));
    assert_eq!(web.starts().len(), 2);
    services.shutdown(Children::Stop).await;
}

#[tokio::test]
async fn children_are_left_running_unless_stopping_is_asked_for() {
    let web = WebServer::new().await;
    let (services, mut events) = run(vec![web.service()]).await;
    until(&mut events, "web", "healthy").await;
    services.shutdown(Children::Leave).await;
    let (pid, _) = web.starts()[0];
    assert!(runs(pid) && TcpStream::connect(("127.0.0.1", web.port)).await.is_ok());
    kill_process(pid, Signal::KILL).unwrap();
    until_true("the child is reaped even now", || !Path::new(&format!("/proc/{pid}")).exists()).await;
}

#[tokio::test]
async fn a_hung_service_is_down_exactly_at_its_restart_deadline() {
    let application = Application::anywhere().await;
    let mut service = with_restart(http("web", application.port()), &["/bin/true"]);
    service.restart.as_mut().unwrap().patience_ms = 150;
    let (services, mut events) = run(vec![service]).await;
    until(&mut events, "web", "healthy").await;
    application.answer_with(0);
    let ailing = until(&mut events, "web", "ailing").await;
    let down = until(&mut events, "web", "down").await;
    let waited = Duration::from_nanos(down.at.since(ailing.at).as_ns());
    println!("down {waited:?} after the restart began, in the middle of a probe");
    assert!((Duration::from_millis(149)..time_limit(250)).contains(&waited), "{waited:?}");
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn a_late_exec_check_is_killed_with_all_that_it_started() {
    let directory = tempfile::tempdir().unwrap();
    let noted = directory.path().join("pids");
    let mut service = exec("slow", &format!("sleep 30 & echo $$ $! >> {}; wait", noted.display()));
    service.timeout_ms = 300;
    let (services, mut events) = run(vec![service]).await;
    let event = until(&mut events, "slow", "down").await;
    assert!(matches!(event.verdict, Verdict::Down { reason: Reason::Timeout, .. }));
    services.shutdown(Children::Leave).await;
    let text = fs::read_to_string(noted).unwrap();
    let pids: Vec<Pid> =
        text.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().unwrap())).collect();
    assert!(pids.len() >= 4, "two probes, each with a shell and a sleep: {text}");
    until_true("all of them are gone", || !pids.iter().any(|pid| runs(*pid))).await;
}

#[tokio::test]
async fn an_exec_check_leaves_nothing_behind_and_cannot_flood_us() {
    let directory = tempfile::tempdir().unwrap();
    let noted = directory.path().join("pids");
    let script =
        format!("sleep 30 & echo $! >> {}; head -c 5000000 /dev/zero | tr '\\0' y; exit 1", noted.display());
    let (services, mut events) = run(vec![exec("noisy", &script)]).await;
    let event = until(&mut events, "noisy", "down").await;
    let Verdict::Down { reason: Reason::Bad(said), .. } = event.verdict else { panic!("{event:?}") };
    assert_eq!(said, format!("status 1: {}", "y".repeat(290)));
    services.shutdown(Children::Leave).await;
    let text = fs::read_to_string(noted).unwrap();
    let pids: Vec<Pid> = text.lines().filter_map(|pid| Pid::from_raw(pid.parse().unwrap())).collect();
    until_true("all of them are gone", || !pids.iter().any(|pid| runs(*pid))).await;
}

#[tokio::test]
async fn a_missing_program_is_named() {
    let mut service = exec("gone", "");
    service.check = Check::Exec { command: vec!["/no/such/check".into()] };
    let (services, mut events) = run(vec![service]).await;
    let event = until(&mut events, "gone", "down").await;
    assert!(
        event.verdict.to_string().contains("cannot start /no/such/check: there is no such file"),
        "{}",
        event.verdict
    );
    services.shutdown(Children::Leave).await;
}

#[tokio::test]
async fn replacing_the_set_keeps_the_state_of_what_did_not_change() {
    let application = Application::anywhere().await;
    let web = WebServer::new().await;
    let (kept, mut changed) = (http("kept", application.port()), tcp("changed", application.port()));
    let (mut services, mut events) = run(vec![kept.clone(), changed.clone(), web.service()]).await;
    until(&mut events, "web", "healthy").await;
    let before = services.snapshot();
    assert!(before.iter().all(|event| event.verdict.is_healthy()), "{before:?}");
    changed.timeout_ms += 1;
    services.replace(vec![kept, changed, tcp("new", application.port())]).await.unwrap();
    until(&mut events, "changed", "unknown").await;
    until(&mut events, "changed", "healthy").await;
    until_true("the new one is healthy too", || services.snapshot().iter().all(|e| e.verdict.is_healthy()))
        .await;
    let after = services.snapshot();
    let names: Vec<&str> = after.iter().map(|event| event.name.as_str()).collect();
    assert_eq!(names, ["changed", "kept", "new"]);
    assert_eq!(after[1], before[1]);
    let (pid, _) = web.starts()[0];
    until_true("the command of a removed service is stopped", || !runs(pid)).await;
    services.shutdown(Children::Stop).await;
}

#[tokio::test]
async fn a_set_that_cannot_run_is_refused_as_a_whole() {
    let application = Application::anywhere().await;
    let good = tcp("good", application.port());
    let (mut services, _events) = run(vec![good.clone()]).await;
    let mut bad = tcp("bad", 0);
    bad.rise = 0;
    let error = services.replace(vec![tcp("new", 80), bad]).await.unwrap_err();
    let text = "service bad: rise: a number from 1 to 20; check.port: a number from 1 to 65535";
    assert_eq!(error.to_string(), text);
    let error = services.replace(vec![good.clone(), good]).await.unwrap_err();
    assert!(matches!(error, ServiceError::Twice(_)));
    let many = (0..33).map(|n| tcp(&format!("s{n}"), 80)).collect();
    assert!(matches!(services.replace(many).await, Err(ServiceError::TooMany(33))));
    assert_eq!(services.snapshot().len(), 1);
    services.shutdown(Children::Stop).await;
}

#[test]
fn ten_probes_a_second_cost_next_to_nothing() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let application = runtime.block_on(Application::anywhere());
    let service = http("web", application.port());
    let probing = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (services, mut events) = run(vec![service]).await;
            until(&mut events, "web", "healthy").await;
            let (wall, cpu) = (Instant::now(), clock_gettime(ClockId::ThreadCPUTime));
            sleep(Duration::from_secs(3)).await;
            let used = clock_gettime(ClockId::ThreadCPUTime) - cpu;
            let share = (used.tv_sec as f64 + used.tv_nsec as f64 / 1e9) / wall.elapsed().as_secs_f64();
            services.shutdown(Children::Leave).await;
            share
        })
    });
    let share = probing.join().unwrap();
    println!("one http check every 100 ms: {:.3} % of a core", share * 100.0);
    // As with limits on time, only a release build is held to the target.
    let share_max = if cfg!(debug_assertions) { 0.03 } else { 0.01 };
    assert!(share < share_max, "it takes over {} % of a core", share_max * 100.0);
}
