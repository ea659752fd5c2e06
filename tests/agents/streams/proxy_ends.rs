//! Both ends of calls through the proxy. Containers share this machine's loopback, so the test itself is what listens in them.

use std::{
    convert::Infallible,
    fs,
    future::pending,
    sync::{Arc, Mutex},
};

use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, Request, Response},
};
use hyper::{body::Incoming, client, server, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_http::proxy::Connection;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde_json::{Map, Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, split},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsConnector;

use crate::stage::Stage;

pub type Headers<'a> = &'a [(&'a str, &'a str)];

/// A server that notes what it is asked.
#[derive(Clone, Default)]
pub struct Target {
    paths: Arc<Mutex<Vec<String>>>,
    /// Whom `/again` calls, and for which path.
    pub again: Arc<Mutex<Option<(Caller, String)>>>,
}

impl Target {
    /// Listens on one more port.
    pub async fn listen(&self) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, target) = (listener.local_addr().unwrap().port(), self.clone());
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                target.serve(connection);
            }
        });
        port
    }

    pub fn serve(&self, connection: impl Connection) {
        let target = self.clone();
        let service = service_fn(move |request| {
            let target = target.clone();
            async move { Ok::<_, Infallible>(target.answer(request).await) }
        });
        tokio::spawn(
            server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(connection), service)
                .with_upgrades(),
        );
    }

    pub fn was_asked(&self, words: &str) -> bool {
        self.paths.lock().unwrap().iter().any(|path| path.contains(words))
    }

    async fn answer(self, mut request: Request<Incoming>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        self.paths.lock().unwrap().push(path.clone());
        let answer = Response::builder();
        let answer = match path.as_str() {
            "/never" => pending().await,
            "/echo" => answer
                .header("content-type", "text/event-stream")
                .body(Body::new(request.into_body())),
            "/page" => answer
                .status(307)
                .header("location", "/api/v1/agents/web/stop")
                .header("set-cookie", "a=1")
                .body(Body::empty()),
            "/again" => {
                let (caller, path) = self.again.lock().unwrap().clone().unwrap();
                let hops = request.headers()["quorate-hops"].to_str().unwrap().to_owned();
                let inner = caller.get(&path, &[("quorate-hops", &hops)]).await;
                answer
                    .status(inner.status)
                    .body(format!("{hops} {}", inner.text).into())
            }
            "/socket" | "/flood" => {
                let upgrade = hyper::upgrade::on(&mut request);
                tokio::spawn(async move {
                    let (mut read, mut write) = split(TokioIo::new(upgrade.await?));
                    if path == "/flood" {
                        copy(&mut tokio::io::repeat(0), &mut write).await?;
                    }
                    copy(&mut read, &mut write).await?;
                    Ok::<_, axum::BoxError>(write.shutdown().await?)
                });
                answer
                    .status(101)
                    .header("connection", "upgrade")
                    .header("upgrade", "websocket")
                    .body(Body::empty())
            }
            _ => {
                let (head, body) = request.into_parts();
                let body = to_bytes(Body::new(body), usize::MAX).await.unwrap_or_default();
                let mut seen = Map::new();
                for name in head.headers.keys() {
                    let values: Vec<_> = head
                        .headers
                        .get_all(name)
                        .iter()
                        .map(|value| value.to_str().unwrap())
                        .collect();
                    seen.insert(name.to_string(), values.join(", ").into());
                }
                seen.insert(
                    "line".into(),
                    json!(format!("{} {} {:?}", head.method, head.uri, head.version)),
                );
                seen.insert("body".into(), json!(String::from_utf8_lossy(&body)));
                answer.body(Value::from(seen).to_string().into())
            }
        };
        answer.unwrap()
    }
}

/// A whole answer.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub text: String,
}

impl Answer {
    pub async fn of(response: Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX).await.unwrap();
        Self {
            status: head.status.as_u16(),
            headers: head.headers,
            text: String::from_utf8(body.into()).unwrap(),
        }
    }

    /// What the target has seen of the request.
    #[track_caller]
    pub fn seen(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.text).unwrap()
    }

    /// That the proxy itself has refused, with this code.
    #[track_caller]
    pub fn is(&self, code: &str) {
        let has_code = self.text.contains(&format!(r#""code":"{code}""#));
        assert!(
            has_code && !self.headers.contains_key("quorate-target"),
            "{self:?}"
        );
    }
}

/// A client of a manager or of a local API that changes nothing of what it is to send.
#[derive(Clone)]
pub struct Caller {
    address: String,
    ca: Option<Vec<u8>>,
    pub token: String,
}

impl Caller {
    pub fn of_manager(stage: &Stage, at: usize) -> Self {
        let read = |name| fs::read_to_string(stage.cluster.bundle().join(name)).unwrap();
        Self {
            address: format!("127.0.0.1:{}", stage.cluster.api_port(at)),
            ca: Some(read("ca.pem").into()),
            token: read("admin.token").trim().into(),
        }
    }

    pub async fn of_agent(stage: &Stage, name: &str) -> Self {
        let told = stage
            .ok(&format!(
                "agent exec {name} -- echo -n ${{QUORATE_API_URL#http://}} $QUORATE_API_TOKEN"
            ))
            .await;
        let (address, token) = told.split_once(' ').unwrap();
        Self {
            address: address.into(),
            ca: None,
            token: token.into(),
        }
    }

    async fn connect(&self, protocol: &str) -> Box<dyn Connection> {
        let stream = TcpStream::connect(&self.address).await.unwrap();
        let Some(ca) = &self.ca else {
            return Box::new(stream);
        };
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca).flatten());
        let config = rustls::ClientConfig::builder_with_provider(quorate_runtime::crypto::provider().into());
        let mut config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let connected = TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into().unwrap(), stream);
        Box::new(connected.await.unwrap())
    }

    fn request(&self, method: &str, uri: &str, headers: Headers<'_>, body: Body) -> Request<Body> {
        let request = Request::builder()
            .method(method)
            .uri(uri)
            .header("authorization", format!("Bearer {}", self.token));
        headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, *value))
            .body(body)
            .unwrap()
    }

    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: Headers<'_>,
        body: Body,
    ) -> Response<Incoming> {
        let io = TokioIo::new(self.connect("http/1.1").await);
        let (mut sender, connection) = client::conn::http1::handshake(io).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        let headers = [headers, &[("host", "localhost")]].concat();
        sender
            .send_request(self.request(method, path, &headers, body))
            .await
            .unwrap()
    }

    pub async fn get(&self, path: &str, headers: Headers<'_>) -> Answer {
        Answer::of(self.send("GET", path, headers, Body::empty()).await).await
    }

    pub async fn http2(
        &self,
        path: &str,
        headers: Headers<'_>,
        body: Body,
    ) -> hyper::Result<Response<Incoming>> {
        let io = TokioIo::new(self.connect("h2").await);
        let (mut sender, connection) = client::conn::http2::handshake(TokioExecutor::new(), io)
            .await
            .unwrap();
        tokio::spawn(connection);
        sender
            .send_request(self.request("POST", &format!("https://localhost{path}"), headers, body))
            .await
    }

    /// Sends `rest` as it is after the first lines of a POST, and gives all that comes back.
    pub async fn raw(&self, path: &str, rest: &str) -> String {
        let mut connection = self.connect("http/1.1").await;
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: Bearer {}\r\n",
            self.token
        );
        connection.write_all((head + rest).as_bytes()).await.unwrap();
        connection.flush().await.unwrap();
        let mut answer = Vec::new();
        // A server that has not read all may end the connection rudely.
        let _ = connection.read_to_end(&mut answer).await;
        String::from_utf8(answer).unwrap()
    }

    /// The connection after an upgrade to a WebSocket, or why there is none.
    pub async fn upgrade(&self, path: &str) -> Result<Box<dyn Connection>, Answer> {
        let response = self
            .send(
                "GET",
                path,
                &[("connection", "upgrade"), ("upgrade", "websocket")],
                Body::empty(),
            )
            .await;
        if response.status() != 101 {
            return Err(Answer::of(response).await);
        }
        Ok(Box::new(TokioIo::new(
            hyper::upgrade::on(response).await.unwrap(),
        )))
    }
}
