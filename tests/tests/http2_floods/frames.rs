//! A raw HTTP/2 client that writes any frames it is given, and reads only on request.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;

/// A server that accepts nothing for this long is applying backpressure.
const WRITE_WITHIN: Duration = Duration::from_millis(500);
/// Longest wait for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A frame as it is sent.
pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a short payload").to_be_bytes();
    let mut frame = vec![length[1], length[2], length[3], kind, flags];
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// A text as HPACK writes it, without Huffman codes.
fn text(text: &str) -> Vec<u8> {
    let mut rest = text.len();
    let mut bytes = vec![u8::try_from(rest.min(127)).expect("a byte")];
    if rest >= 127 {
        rest -= 127;
        while rest >= 128 {
            bytes.push((rest % 128) as u8 | 128);
            rest /= 128;
        }
        bytes.push(rest as u8);
    }
    bytes.extend(text.as_bytes());
    bytes
}

/// A header that is not added to the peer's HPACK table.
pub(crate) fn header(name: &str, value: &str) -> Vec<u8> {
    [vec![0], text(name), text(value)].concat()
}

/// A header that is added to the peer's HPACK table, after which the byte 0xbe refers to it.
pub(crate) fn remembered(name: &str, value: &str) -> Vec<u8> {
    [vec![0x40], text(name), text(value)].concat()
}

/// The headers of a gRPC call.
pub(crate) fn call(path: &str) -> Vec<u8> {
    let pseudo = [(":method", "POST"), (":scheme", "https"), (":path", path), (":authority", "localhost")];
    let own = [("content-type", "application/grpc"), ("te", "trailers")];
    pseudo.iter().chain(&own).flat_map(|(name, value)| header(name, value)).collect()
}

/// How a flood ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The server has taken everything.
    Taken,
    /// The server has closed the connection.
    Closed,
    /// The server has stopped reading until its responses are read.
    HeldBack,
}

/// A connection.
pub(crate) struct Caller(StreamOwned<ClientConnection, TcpStream>);

impl Caller {
    /// Connects with the certificate of this name in `folder`, or anonymously.
    ///
    /// # Errors
    /// When the connection fails.
    pub(crate) fn connect(address: SocketAddr, folder: &Path, name: Option<&str>) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(folder.join("ca.crt"))?)?;
        #[allow(deprecated, reason = "the program uses this provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots);
        let mut config = match name {
            Some(name) => {
                let chain = CertificateDer::pem_file_iter(folder.join(format!("{name}.crt")))?;
                let key = PrivateKeyDer::from_pem_file(folder.join(format!("{name}.key")))?;
                builder.with_client_auth_cert(chain.collect::<Result<_, _>>()?, key)?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        let stream = TcpStream::connect(address).context("nobody listens")?;
        stream.set_write_timeout(Some(WRITE_WITHIN))?;
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        let server = ServerName::from(address.ip());
        let mut stream = StreamOwned::new(ClientConnection::new(Arc::new(config), server)?, stream);
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        stream.write_all(&frame(SETTINGS, 0, 0, &[]))?;
        Ok(Self(stream))
    }

    /// Sends some frames. Returns how the flood ended if sending more is pointless.
    pub(crate) fn send(&mut self, frames: &[u8]) -> Option<End> {
        match self.0.write_all(frames) {
            Ok(()) => None,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Some(End::HeldBack)
            }
            Err(_) => Some(End::Closed),
        }
    }

    /// Makes a well-formed call, and waits for the response headers.
    ///
    /// # Errors
    /// When there is none.
    pub(crate) fn ask(&mut self, path: &str) -> Result<()> {
        self.0.write_all(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &call(path)))?;
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).context("no answer")?;
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            self.0.read_exact(&mut vec![0; length as usize])?;
            if head[3] == HEADERS {
                return Ok(());
            }
        }
    }
}
