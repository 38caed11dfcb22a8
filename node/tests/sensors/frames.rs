//! The kernel's program by itself: frames in, counters out.

use super::*;
use stead_test_attribute::needs;

struct Program {
    object: aya::Ebpf,
    counts: aya::maps::PerCpuArray<aya::maps::MapData, [u64; 13]>,
}

impl Program {
    fn load() -> Self {
        let mut object =
            aya::Ebpf::load(aya::include_bytes_aligned!("../../src/flood/sensors/bpf/sensor.bpf.o")).unwrap();
        for name in ["sensor_ingress", "sensor_egress"] {
            let program: &mut SchedClassifier = object.program_mut(name).unwrap().try_into().unwrap();
            program.load().unwrap();
        }
        let counts = object.take_map("sensor_counts").unwrap().try_into().unwrap();
        Self { object, counts }
    }

    fn run(&self, name: &str, frame: &[u8], repeat: u32) -> Duration {
        use aya::programs::{TestRun as _, TestRunOptions};
        let program: &SchedClassifier = self.object.program(name).unwrap().try_into().unwrap();
        let mut back = vec![0; frame.len()];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut back),
            repeat,
            ..TestRunOptions::new()
        };
        let result = program.test_run(options).unwrap_or_else(|error| panic!("{error:?}: {frame:02x?}"));
        assert_eq!(result.return_value.cast_signed(), -1, "it leaves the verdict to the next program");
        assert_eq!(back, frame, "it never changes a packet");
        result.duration
    }

    fn totals(&self) -> [u64; 13] {
        let mut sum = [0; 13];
        for counts in self.counts.get(&0, 0).unwrap().iter() {
            sum.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        sum
    }

    /// SYNs, SYNs with payload.
    fn seen(&self, frame: &[u8]) -> (u64, u64) {
        let before = self.totals();
        self.run("sensor_egress", frame, 1);
        let after = self.totals();
        let syn = |totals: [u64; 13]| totals[..4].iter().sum::<u64>();
        (syn(after) - syn(before), after[4] - before[4])
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn each_kind_of_frame_is_read_as_its_headers_say() {
    crate::common::bench(|_| {
        let program = Program::load();
        let four = raw_syn(false, 1);
        let six = raw_syn(true, 1);
        let payload = |syn: &Syn, options: &[u8]| {
            Syn { payload: vec![1; 100], options: options.to_vec(), ..syn.clone() }.frame()
        };
        let flags = |syn: &Syn, flags: u8, at: usize| {
            let mut frame = syn.frame();
            frame[at] = flags;
            frame
        };
        let fragment4 = |high: u8, low: u8| {
            let mut frame = four.frame();
            (frame[20], frame[21]) = (high, low);
            frame
        };
        let options4 = {
            let tcp = four.tcp();
            let length = u8::try_from(28 + tcp.len()).unwrap();
            let head = [
                &[0x47, 0, 0, length, 0, 0, 0, 0, 64, 6, 0, 0][..],
                &HERE4.octets(),
                &PEER4.octets(),
                &[1; 8],
            ];
            ethernet(PEER4.into(), &[&head.concat()[..], &tcp].concat())
        };
        let behind = |next: u8, headers: &[u8]| {
            ethernet(
                PEER6.into(),
                &ip_packet(HERE6.into(), PEER6.into(), next, &[headers, &six.tcp()].concat()),
            )
        };
        let destination = |next: u8| [next, 0, 1, 4, 0, 0, 0, 0];
        let many = |count: usize| {
            let headers = (1..count).map(|_| destination(60)).chain([destination(6)]);
            behind(60, &headers.collect::<Vec<_>>().concat())
        };
        let fast_open = [34, 4, 1, 2];
        let experimental = [254, 4, 0xf9, 0x89];
        let cases: Vec<(&str, Vec<u8>, (u64, u64))> = vec![
            ("a SYN in IPv4", four.frame(), (1, 0)),
            ("a SYN in IPv6", six.frame(), (1, 0)),
            ("a SYN with ECN flags", flags(&four, 0xc2, 47), (1, 0)),
            ("a SYN-ACK in IPv4", flags(&four, 0x12, 47), (0, 0)),
            ("a SYN-ACK in IPv6", flags(&six, 0x12, 67), (0, 0)),
            ("an ACK", flags(&four, 0x10, 47), (0, 0)),
            ("a SYN with RST", flags(&four, 0x06, 47), (1, 0)),
            ("IPv4 options", options4, (1, 0)),
            ("a first IPv4 fragment", fragment4(0x20, 0), (1, 0)),
            ("a later IPv4 fragment", fragment4(0x20, 1), (0, 0)),
            ("the last IPv4 fragment", fragment4(0, 185), (0, 0)),
            ("one VLAN tag", tagged(&[0x8100], &four.frame()), (1, 0)),
            ("two VLAN tags", tagged(&[0x88a8, 0x8100], &six.frame()), (1, 0)),
            ("hop-by-hop options", behind(0, &[6, 0, 5, 2, 0, 0, 1, 0]), (1, 0)),
            (
                "a routing header of two words",
                behind(43, &[[6, 1, 4, 0], [0; 4], [0; 4], [0; 4]].concat()),
                (1, 0),
            ),
            (
                "an authentication header",
                behind(51, &[[6, 4, 0, 0], [0; 4], [0; 4], [0; 4], [0; 4], [0; 4]].concat()),
                (1, 0),
            ),
            ("a first IPv6 fragment", behind(44, &[6, 0, 0, 1, 0, 0, 0, 1]), (1, 0)),
            ("a later IPv6 fragment", behind(44, &[6, 0, 0, 9, 0, 0, 0, 1]), (0, 0)),
            ("eight extension headers", many(8), (1, 0)),
            ("payload in IPv4", payload(&four, &[]), (1, 1)),
            ("payload in IPv6", payload(&six, &[]), (1, 1)),
            ("payload behind ordinary options", payload(&four, &[2, 4, 5, 180, 1, 1, 4, 2]), (1, 1)),
            ("payload of TCP Fast Open", payload(&four, &[[2, 4, 5, 180], fast_open].concat()), (1, 0)),
            ("payload of the experimental TFO in IPv6", payload(&six, &experimental), (1, 0)),
            ("payload and an option without length", payload(&four, &[3, 0, 0, 0]), (1, 1)),
            ("ARP", [&four.frame()[..12], &[0x08, 0x06], &[0; 46]].concat(), (0, 0)),
        ];
        for (what, frame, expected) in cases {
            assert_eq!(program.seen(&frame), expected, "{what}");
        }
        // Truncated frames of any length are safe.
        for frame in [four.frame(), six.frame(), many(3), payload(&four, &fast_open)] {
            // The kernel's test run rejects shorter frames.
            let shortest = if frame[12] == 0x08 { 34 } else { 54 };
            for length in shortest..frame.len() {
                program.run("sensor_egress", &frame[..length], 1);
                program.run("sensor_ingress", &frame[..length], 1);
            }
        }
    });
}
