//! Email alert receivers and their SMTP server.
//!
//! Invariant: a remote server must be verified by TLS before it receives a password or a message.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use axum::http::Uri;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::{SUBMISSION_PORT, SUBMISSIONS_PORT};
use lettre::{Message, SmtpTransport, Transport as _};

use crate::error::BoxError;

/// The SMTP server, sender and recipients.
#[derive(Clone, PartialEq, Eq)]
pub struct Mail {
    host: String,
    port: u16,
    /// Whether to use implicit TLS instead of STARTTLS.
    is_implicit_tls: bool,
    ca: Option<PathBuf>,
    login: Option<Credentials>,
    from: Mailbox,
    to: Vec<Mailbox>,
}

impl Mail {
    /// Validates the settings. Errors omit the server address and the password.
    pub(super) fn new(
        url: &str,
        ca: Option<PathBuf>,
        login: (Option<String>, Option<String>),
        (from, to): (Option<String>, Vec<String>),
    ) -> Result<Self, String> {
        let is_smtp =
            |address: &Uri| matches!(address.scheme_str(), Some("smtp" | "smtps")) && !url.contains('@');
        let address = url.parse::<Uri>().ok().filter(is_smtp);
        let address = address.ok_or("a `url` that is neither smtp://HOST:PORT nor smtps://HOST:PORT")?;
        let is_implicit_tls = address.scheme_str() == Some("smtps");
        let login = match login {
            (Some(user), Some(secret)) => Some(Credentials::new(user, secret)),
            (None, None) => None,
            _ => return Err("only one of `user` and `secret`".to_owned()),
        };
        let from = match from {
            Some(from) if !to.is_empty() => from,
            _ => return Err("a missing `from` or `to`".to_owned()),
        };
        let mailbox = |text: &String| {
            text.parse()
                .map_err(|_| format!("the invalid email address `{text}`"))
        };
        Ok(Self {
            host: address
                .host()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .to_owned(),
            port: address.port_u16().unwrap_or(if is_implicit_tls {
                SUBMISSIONS_PORT
            } else {
                SUBMISSION_PORT
            }),
            is_implicit_tls,
            ca,
            login,
            from: mailbox(&from)?,
            to: to.iter().map(mailbox).collect::<Result<_, _>>()?,
        })
    }

    /// Sends a plain-text email, with a timeout for each server response. `id` is the local part of its Message-ID. Blocks.
    pub fn send(
        &self,
        id: &str,
        (subject, text): (String, String),
        timeout: Duration,
    ) -> Result<(), BoxError> {
        let domain = Some(self.from.email.domain()).filter(|domain| domain.is_ascii());
        let id = format!("<{id}@{}>", domain.unwrap_or("covey.invalid"));
        let builder = Message::builder()
            .from(self.from.clone())
            .subject(subject)
            .message_id(Some(id));
        let builder = self.to.iter().fold(builder, |builder, to| builder.to(to.clone()));
        let message = builder.header(ContentType::TEXT_PLAIN).body(text)?;
        let mut server = SmtpTransport::builder_dangerous(&self.host)
            .port(self.port)
            .tls(self.tls()?);
        if let Some(login) = &self.login {
            server = server.credentials(login.clone());
        }
        server.timeout(Some(timeout)).build().send(&message)?;
        Ok(())
    }

    fn tls(&self) -> Result<Tls, BoxError> {
        if !self.is_implicit_tls
            && self.ca.is_none()
            && self.host.parse::<IpAddr>().is_ok_and(|host| host.is_loopback())
        {
            return Ok(Tls::None);
        }
        let mut parameters = TlsParameters::builder(self.host.clone());
        if let Some(ca) = &self.ca {
            let authority = Certificate::from_pem(&std::fs::read(ca)?)?;
            parameters = parameters
                .certificate_store(CertificateStore::None)
                .add_root_certificate(authority);
        }
        let parameters = parameters.build()?;
        Ok(if self.is_implicit_tls {
            Tls::Wrapper(parameters)
        } else {
            Tls::Required(parameters)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Sends an email to a local server without TLS. Returns whether it succeeded, and the server's transcript.
    fn send_to(host: &str) -> (bool, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("smtp://{host}:{}", listener.local_addr().unwrap().port());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut transcript = String::new();
            let mut is_data = false;
            stream.write_all(b"220 here\r\n").unwrap();
            for line in BufReader::new(stream.try_clone().unwrap())
                .lines()
                .map_while(Result::ok)
            {
                transcript += &format!("{line}\n");
                let response = match line.as_str() {
                    "DATA" => "354 go on\r\n",
                    text if is_data && text != "." => continue,
                    _ => "250 ok\r\n",
                };
                is_data = line == "DATA";
                drop(stream.write_all(response.as_bytes()));
            }
            transcript
        });
        let mailboxes = (
            Some("covey@example.org".to_owned()),
            vec!["oncall@example.org".to_owned()],
        );
        let mail = Mail::new(&url, None, (None, None), mailboxes).unwrap();
        let email = (
            "full\r\nBcc: other@example.org".to_owned(),
            "A disk is full.".to_owned(),
        );
        let succeeded = mail.send("5f", email, Duration::from_secs(30)).is_ok();
        (succeeded, server.join().unwrap())
    }

    #[test]
    fn subject_cannot_inject_recipients() {
        let (succeeded, transcript) = send_to("127.0.0.1");
        assert!(
            succeeded
                && transcript.contains("RCPT TO:<oncall@example.org>")
                && transcript.contains("A disk is full."),
            "{transcript}"
        );
        assert!(
            !transcript.contains("\nBcc:") && transcript.matches("RCPT").count() == 1,
            "{transcript}"
        );
    }

    #[test]
    fn message_id_is_in_the_domain_of_the_sender() {
        let (_, transcript) = send_to("127.0.0.1");
        assert!(
            transcript.contains("\nMessage-ID: <5f@example.org>\n"),
            "{transcript}"
        );
    }

    #[test]
    fn named_server_receives_nothing_without_tls() {
        let (succeeded, transcript) = send_to("localhost");
        assert!(!succeeded && !transcript.contains("MAIL FROM"), "{transcript}");
    }
}
