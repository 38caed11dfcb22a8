//! Reads and writes the forwarding keys of `[endpoint.NAME]`.

use crate::files::document::{Table, Value};
use crate::files::site_file::toml_text::{Lines, quoted};
use std::collections::BTreeMap;
use stead_proto::features::forwarding::limits::CONNECTIONS_MAX;
use stead_proto::features::forwarding::{Forward, Serve};

/// `default` applies if the endpoint has no key `forward`.
pub(crate) fn read(table: &Table<'_>, default: bool) -> Option<Forward> {
    let is_on = table.get("forward").and_then(|value| value.flag()).unwrap_or(default);
    let all = table.get("serve").filter(|value| serve(value) == Some(Serve::All));
    let (ports, limit) = (table.get("proxy_protocol"), table.get("connections_per_visitor"));
    if !is_on {
        for value in [all, ports, limit].into_iter().flatten() {
            value.complain(
                "needs forwarding: an endpoint with `dns`, and without `forward = false`; or remove this key",
            );
        }
        return None;
    }
    let limit = limit.and_then(|value| value.number(1..=CONNECTIONS_MAX));
    Some(Forward {
        serve: if all.is_some() { Serve::All } else { Serve::One },
        proxy_protocol: ports
            .and_then(|value| value.table())
            .map(|table| proxy_ports(&table))
            .unwrap_or_default(),
        visitor_connections_max: limit.unwrap_or(Forward::default().visitor_connections_max),
    })
}

fn serve(value: &Value<'_>) -> Option<Serve> {
    let text = value.text()?;
    let known = [Serve::One, Serve::All].into_iter().find(|serve| text.eq_ignore_ascii_case(serve.as_str()));
    if known.is_none() {
        value.complain(format!("unknown value {text:?}; write \"one\" or \"all\""));
    }
    known
}

fn proxy_ports(table: &Table<'_>) -> BTreeMap<u16, u16> {
    let pair = |(key, value): (&str, Value<'_>)| {
        let port = key
            .parse()
            .inspect_err(|_| value.complain("expected a public port as the key, as in { 443 = 9443 }"));
        port.ok().zip(value.number(1..=u16::MAX))
    };
    table.entries().filter_map(pair).collect()
}

pub(crate) fn write(lines: &mut Lines, forward: &Forward) {
    lines.set("serve", quoted(forward.serve.as_str()));
    lines.set("connections_per_visitor", forward.visitor_connections_max);
    forward.proxy_protocol.iter().for_each(|(port, to)| lines.set(&format!("proxy_protocol.{port}"), to));
}
