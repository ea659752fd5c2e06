//! Three managers with gateways, a runner with the agents, and nginx and Traefik as the proxies to compare with.

use std::{
    env,
    net::{Ipv4Addr, SocketAddr},
    path::{self, Path},
};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use serde_json::{from_value, json};

use super::{Options, nginx, traefik};
use crate::{
    caller::{Gateways, Site},
    cluster::{Cluster, RunDir},
    connect::{Endpoint, free_ports},
    hub::{Runner, until},
    options::{Sharing, Transport},
    process::Process,
    quorate::Quorate,
};

/// A way to an agent.
pub struct Route {
    pub name: &'static str,
    pub address: SocketAddr,
    prefix: &'static str,
}

impl Route {
    pub fn url(&self, scheme: &str) -> String {
        format!("{scheme}://{}{}/", self.address, self.prefix)
    }
}

/// Indexes of [`Stage::routes`].
pub const NGINX: usize = 1;
pub const TRAEFIK: usize = 2;
pub const GATEWAY: usize = 3;

/// Dropping it stops all processes and removes all data.
pub struct Stage {
    pub routes: [Route; 6],
    pub gateways: Gateways,
    proxies: [Process; 2],
    runner: Runner,
    cluster: Cluster<Quorate>,
}

impl Stage {
    pub async fn start(binary: &Path, options: &Options, dir: RunDir) -> Result<Self> {
        let path = path::absolute(dir.path())?;
        let target = Quorate::prepare(binary, &path, Transport::Tls, Sharing::Shared(1)).await?;
        let cluster = Cluster::start(target.with_gateways(Transport::Plain, &[]), dir).await?;
        let target = &cluster.target;
        let runner =
            Runner::start_via(binary, &path, target, "box", 0, target.addresses()[0].session).await?;
        let api = target.retrying_api()?;

        let [agent_port, unsynced_port, nginx_port, traefik_port] = free_ports()?;
        for (name, port, sync) in [
            ("bench", agent_port, None),
            ("unsynced", unsynced_port, Some(false)),
        ] {
            let spec = json!({
                "name": name, "command": env::current_exe()?, "args": ["origin", port.to_string()],
                "ports": [port], "expose": {}, "sync": sync,
            });
            api.deploy_agent(&from_value(spec)?).await?;
            let is_sync = api.agent(name).await?.spec.is_sync();
            ensure!(
                is_sync == sync.is_none(),
                "agent `{name}` has `sync` = {is_sync}; measure a build in which `sync` is the default"
            );
        }
        let proxies = [
            nginx::start_proxy(&options.nginx, &path, "proxy", nginx_port, agent_port),
            traefik::start_proxy(&options.traefik, &path, traefik_port, agent_port),
        ];
        let [nginx, traefik] =
            proxies.map(|one| one.context("a proxy is missing: run `make tools ARGS=bench`"));

        let gateways = Gateways::of(target).await?;
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let [near, far] = [0, 1].map(|member| gateways.endpoints[member].address);
        let routes = [
            ("direct", local(agent_port), ""),
            ("nginx", local(nginx_port), ""),
            ("Traefik", local(traefik_port), ""),
            ("gateway", near, "/bench"),
            ("gateway without `sync`", near, "/unsynced"),
            ("gateway of another manager", far, "/bench"),
        ];
        let stage = Self {
            routes: routes.map(|(name, address, prefix)| Route {
                name,
                address,
                prefix,
            }),
            gateways,
            proxies: [nginx?, traefik?],
            runner,
            cluster,
        };
        for route in &stage.routes {
            let mut site = stage.site(route);
            let respond = async || site.call(Method::GET, "/").await;
            until(&format!("the first call through {}", route.name), respond).await?;
        }
        Ok(stage)
    }

    /// A new caller.
    pub fn site(&self, route: &Route) -> Site {
        Site::new(
            &self.gateways,
            Endpoint::plain(route.address),
            route.prefix.into(),
        )
    }

    pub async fn end(self) -> Result<()> {
        drop((self.proxies, self.runner));
        self.cluster.end().await
    }
}
