//! Reads the restrictions of one server by ssh, and gives them to another. Neither needs to have stead.

use serde::de::DeserializeOwned;
use std::net::IpAddr;
use stead_deploy::servers::{Host, RemoteError, restrictions, supplies};
use stead_proto::features::restrictions::{Order, Restrictions};

/// A server, and the program that runs on it.
#[derive(Clone, Copy)]
pub(crate) struct Remote<'a> {
    pub(crate) host: &'a Host,
    pub(crate) program: &'a [u8],
}

impl Remote<'_> {
    /// Changes nothing.
    pub(crate) async fn read(self) -> Result<Restrictions, RemoteError> {
        self.give("measure who may connect and log in", &Order::Read).await
    }

    /// `first` is the address of the server that has them, if it lives. Returns sentences for the operator, which the server has written.
    pub(crate) async fn adopt(
        self,
        restrictions: Restrictions,
        first: Option<IpAddr>,
    ) -> Result<Vec<String>, RemoteError> {
        for program in supplies::missing_programs(self.host, &["nft"]).await? {
            supplies::install(self.host, &program).await?;
        }
        let order = Order::Adopt { restrictions: Box::new(restrictions), first };
        self.give("restrict who may connect and log in", &order).await
    }

    async fn give<T: DeserializeOwned>(self, step: &str, order: &Order) -> Result<T, RemoteError> {
        let unreadable = |error: serde_json::Error| {
            RemoteError::new(self.host.destination(), step, error.to_string(), None)
        };
        let order = serde_json::to_string(order).map_err(unreadable)?;
        serde_json::from_str(&restrictions::give(self.host, step, self.program, &order).await?)
            .map_err(unreadable)
    }
}
