//! A webhook that receives the operator's notifications. The caller polls it.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use stead_deploy::lab::LabHost;

use super::{HostLab, WITHIN, succeeded};

pub(super) struct Inbox {
    listener: TcpListener,
    recipients: usize,
}

impl Inbox {
    pub(super) fn open(lab: &HostLab) -> anyhow::Result<Self> {
        let at = (lab.mesh.stage.lab.ip4(LabHost::Visitor), 0);
        let listener = lab.mesh.stage.lab.namespace(LabHost::Visitor)?.run(|| TcpListener::bind(at))??;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, recipients: 0 })
    }

    /// Becomes a new recipient, because a recipient is told of the same matter only every ten minutes.
    pub(super) fn subscribe(&mut self, lab: &HostLab) -> anyhow::Result<()> {
        self.recipients += 1;
        let at = self.listener.local_addr()?;
        let section = format!("[notify.phone{}-{}]\nwebhook = 'http://{at}/'", at.port(), self.recipients);
        succeeded(lab.apply(&section)?).map(drop)
    }

    /// Waits for a notification that contains `text`.
    pub(super) fn until(&self, lab: &mut HostLab, text: &str) -> anyhow::Result<()> {
        let arrived =
            |_: &mut _| receive(self.listener.accept().ok()?.0).ok().filter(|body| body.contains(text));
        lab.mesh.stage.until(&format!("a notification names {text}"), WITHIN, arrived).map(drop)
    }
}

fn receive(stream: TcpStream) -> anyhow::Result<String> {
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    let (mut reader, mut length, mut body) = (BufReader::new(&stream), 0, String::new());
    for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        length = line.to_lowercase().strip_prefix("content-length: ").map_or(Ok(length), str::parse)?;
    }
    reader.take(length).read_to_string(&mut body)?;
    (&stream).write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
    Ok(body)
}
