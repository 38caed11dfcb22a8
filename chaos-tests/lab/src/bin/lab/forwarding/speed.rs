//! Compares three paths to one application: direct, through two forwarders, and through two HAProxy processes
//! with TLS between them. Each proxy has one thread. The paths take turns, and each figure is a median.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stead_deploy::lab::{impairment::Impairment, process::Process};
use stead_lab::footprint::Footprint;
use stead_lab::lab::forwarding::{FREE_PORTS, ForwardingLab, VISITOR};
use stead_proto::features::forwarding::Forward;
use stead_proto::features::forwarding::limits::CONNECTIONS_MAX;
use stead_sim::rng::Rng;

const ROUNDS: usize = 5;
const LASTS: Duration = Duration::from_secs(2);
const IDLE: u64 = 10_000;
const DOWNLOADS: usize = 8;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: www\r\n\r\n";
/// Each way, between the holder and all other hosts.
const DELAY: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Connection {
    Open,
    New,
}

pub(crate) fn run(program: &Path) -> Result<()> {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most })?;
    let mut lab = ForwardingLab::begin(
        program,
        Some(Forward { visitor_connections_max: CONNECTIONS_MAX, ..Forward::default() }),
    )?;
    let [holder, entry, _] = lab.until_settled()?;
    let ([_application, near, far], host) = (start_haproxy(&mut lab, holder, entry)?, lab.host(VISITOR)?);
    let (at_holder, at_entry) = (lab.mesh.home(holder)?, lab.mesh.home(entry)?);
    let [pages, bytes] = FREE_PORTS
        .map(|port| [(at_holder, port), (at_entry, port), (at_entry, port + 10)].map(SocketAddr::from));
    let source = lab.listen(holder, FREE_PORTS[1])?;
    lab.until("HAProxy answers", |lab| Ok(request(&lab.connect(VISITOR, pages[2])?).is_ok()))?;

    println!("| | direct | stead | HAProxy |\n|---|---|---|---|");
    let forwarders = [lab.forwarder_pid(entry)?, lab.forwarder_pid(holder)?];
    // HAProxy needs two descriptors for each connection.
    let idle = most.map_or(IDLE, |most| IDLE.min(most.saturating_sub(100) / 2));
    eprintln!("opening {idle} connections through each pair of proxies");
    let ours = host.run(|| idle_mib(pages[1], idle, forwarders))??;
    let theirs = host.run(|| idle_mib(pages[2], idle, [near.pid(), far.pid()]))??;
    println!("| MiB of both proxies, {idle} idle connections | | {ours:.0} | {theirs:.0} |");
    for (name, option) in
        [("requests/s, 32 open connections", ""), ("requests/s, new connections", "-H 'Connection: close'")]
    {
        compare([name], pages, |to| {
            let output =
                lab.shell(VISITOR, &format!("wrk -t1 -c32 -d{} {option} http://{to}/", LASTS.as_secs()))?;
            ensure!(!output.contains("errors"), "{output}");
            Ok([output
                .lines()
                .find_map(|line| line.strip_prefix("Requests/sec:"))
                .context("no rate")?
                .trim()
                .parse()?])
        })?;
    }
    compare(["Mbit/s, 8 downloads"], bytes, |to| host.run(|| download_mbit_s(to, &source))?)?;
    let latencies = |suffix: &str| {
        [(Connection::Open, "open"), (Connection::New, "new")].into_iter().try_for_each(
            |(connection, word)| {
                let names = ["p50", "p99"].map(|share| format!("µs {share}, {word} connection{suffix}"));
                compare(names.each_ref().map(String::as_str), pages, |to| {
                    host.run(|| latency_us(to, connection))?
                })
            },
        )
    };
    latencies("")?;
    let (place, mut rng) = (lab.stage().player(holder)?.place, Rng::new(1));
    lab.stage().lab.set_impairment(
        place,
        Impairment { delay: DELAY, ..Impairment::default() },
        move || rng.bits(),
    )?;
    latencies(", holder 10 ms away")?;
    lab.end()
}

/// The median time of a request on an open connection, in microseconds: through the forwarders, and through HAProxy.
pub(crate) fn open_connection_us(program: &Path) -> Result<[f64; 2]> {
    let mut lab = ForwardingLab::begin(program, Some(Forward::default()))?;
    let [holder, entry, _] = lab.until_settled()?;
    let (_proxies, host, at) =
        (start_haproxy(&mut lab, holder, entry)?, lab.host(VISITOR)?, lab.mesh.home(entry)?);
    let paths = [FREE_PORTS[0], FREE_PORTS[0] + 10].map(|port| SocketAddr::from((at, port)));
    lab.until("HAProxy answers", |lab| Ok(request(&lab.connect(VISITOR, paths[1])?).is_ok()))?;
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..2 * ROUNDS {
        for (to, times) in paths.into_iter().zip(&mut times) {
            let [median, _] = host.run(|| latency_us(to, Connection::Open))??;
            times.push(median);
        }
    }
    lab.end().map(|()| times.map(|times| percentile(times, 50)))
}

/// The application, the proxy at the entry, and the proxy at the holder.
fn start_haproxy(lab: &mut ForwardingLab, holder: usize, entry: usize) -> Result<[Process; 3]> {
    let (pem, far) = (lab.directory.join("proxy.pem").display().to_string(), lab.mesh.home(holder)?);
    lab.shell(entry, &format!("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -keyout {pem}.key -out {pem}; cat {pem}.key >> {pem}"))?;
    let tls = format!("ssl crt {pem} ca-file {pem} verify required");
    let mut start = |server: usize, name: &str, sections: String| -> Result<Process> {
        let file = lab.directory.join(name);
        let common =
            "global\n nbthread 1\ndefaults\n timeout connect 5s\n timeout client 5m\n timeout server 5m\n";
        std::fs::write(&file, format!("{common}{sections}"))?;
        Ok(Process::start(
            &lab.host(server)?,
            &["haproxy", "-f", &file.to_string_lossy()],
            &[],
            &file.with_extension("log"),
        )?)
    };
    let page = format!("http-request return status 200 content-type text/plain string {}.", "x".repeat(999));
    let near = FREE_PORTS
        .map(|port| format!("listen p{port}\n bind :{}\n server far {far}:90{port} {tls}\n", port + 10));
    let far = FREE_PORTS
        .map(|port| format!("listen p{port}\n bind :90{port} {tls}\n server site 127.0.0.1:{port}\n"));
    Ok([
        start(
            holder,
            "application",
            format!("frontend site\n mode http\n bind :{}\n {page}\n", FREE_PORTS[0]),
        )?,
        start(entry, "near", near.concat())?,
        start(holder, "far", far.concat())?,
    ])
}

/// Prints one row for each figure that `measure` returns.
fn compare<const N: usize>(
    names: [&str; N],
    paths: [SocketAddr; 3],
    mut measure: impl FnMut(SocketAddr) -> Result<[f64; N]>,
) -> Result<()> {
    let all = paths
        .repeat(ROUNDS)
        .into_iter()
        .map(|to| Ok((to, measure(to).context(to)?)))
        .collect::<Result<Vec<_>>>()?;
    for (place, name) in names.into_iter().enumerate() {
        let of_path = |path| {
            all.iter()
                .filter(|(to, _)| *to == path)
                .filter_map(|(_, figures)| figures.get(place).copied())
                .collect()
        };
        println!(
            "| {name} | {} |",
            paths.map(|path| format!("{:.0}", percentile(of_path(path), 50))).join(" | ")
        );
    }
    Ok(())
}

pub(crate) fn percentile(mut figures: Vec<f64>, percent: usize) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() * percent / 100).copied().unwrap_or_default()
}

fn request(mut stream: &TcpStream) -> Result<()> {
    stream.write_all(REQUEST)?;
    let mut buffer = [0; 2_048];
    loop {
        let length = stream.read(&mut buffer)?;
        if buffer.get(..length).and_then(<[u8]>::last).context("the page is incomplete")? == &b'.' {
            return Ok(());
        }
    }
}

fn latency_us(to: SocketAddr, connection: Connection) -> Result<[f64; 2]> {
    let (open, end, mut times) = (TcpStream::connect(to)?, Instant::now() + LASTS / 2, Vec::new());
    request(&open)?;
    // More would use up the visitor's ports.
    while Instant::now() < end && times.len() < 3_000 {
        let begun = Instant::now();
        let new = (connection == Connection::New).then(|| TcpStream::connect(to)).transpose()?;
        request(new.as_ref().unwrap_or(&open))?;
        times.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Ok([50, 99].map(|percent| percentile(times.clone(), percent)))
}

fn idle_mib(to: SocketAddr, count: u64, proxies: [u32; 2]) -> Result<f64> {
    let open = |_| {
        let stream = TcpStream::connect(to)?;
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        request(&stream).map(|()| stream)
    };
    let _open = (0..count).map(open).collect::<Result<Vec<_>>>()?;
    proxies.into_iter().map(|pid| Ok(Footprint::of(pid)?.anonymous_kib / 1_024.0)).sum()
}

fn download_mbit_s(to: SocketAddr, source: &TcpListener) -> Result<[f64; 1]> {
    const MEGABIT_BYTES: usize = 125_000;
    let pairs = (0..DOWNLOADS)
        .map(|_| Ok((TcpStream::connect(to)?, source.accept()?.0)))
        .collect::<io::Result<Vec<_>>>()?;
    let end = Instant::now() + LASTS;
    let megabits: f64 = std::thread::scope(|scope| {
        let download = |(mut visitor, mut served): (TcpStream, TcpStream)| {
            let (sent, mut received) = (vec![0; MEGABIT_BYTES], vec![0; MEGABIT_BYTES]);
            scope.spawn(move || while Instant::now() < end && served.write_all(&sent).is_ok() {});
            let megabit =
                move || (Instant::now() < end && visitor.read_exact(&mut received).is_ok()).then_some(1.0);
            scope.spawn(|| std::iter::from_fn(megabit).sum::<f64>())
        };
        let downloads: Vec<_> = pairs.into_iter().map(download).collect();
        downloads.into_iter().filter_map(|download| download.join().ok()).sum()
    });
    Ok([megabits / LASTS.as_secs_f64()])
}
