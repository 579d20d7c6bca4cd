//! How the agent reaches the Kubernetes API server: from a pod's service account, a kubeconfig file or its own settings.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_pipeline::yaml::{self, Content, Node};
use grapevine_tls::secret::Secret;
use reqwest::header::AUTHORIZATION;
use reqwest::{Client, Proxy, Response, StatusCode};

use crate::config::{Kubernetes, Login, Tls};
use crate::response;
use crate::send::push::{USER_AGENT, with_tls};

/// Where a pod finds its token, the cluster's certificate authority and its namespace.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A client of the API server.
#[derive(Debug)]
pub(super) struct ApiServer {
    client: Client,
    url: String,
    login: Login,
    /// The namespace of the pod or of the kubeconfig's context.
    pub(super) own_namespace: Option<String>,
}

/// Where the server is and how the agent authenticates.
#[derive(Debug, PartialEq)]
struct Access {
    url: String,
    login: Login,
    tls: Tls,
    proxy: Option<String>,
    namespace: Option<String>,
}

impl ApiServer {
    /// Reads the files that the settings name. It blocks.
    pub(super) fn new(config: &Kubernetes) -> Result<ApiServer> {
        let Access { url, login, tls, proxy, namespace } = match &config.kubeconfig {
            Some(path) => kubeconfig(path).with_context(|| format!("failed to read `{}`", path.display()))?,
            None => from_settings(config)?,
        };
        let mut builder = with_tls(Client::builder().user_agent(USER_AGENT), &tls)?;
        if let Some(proxy) = proxy {
            builder = builder.proxy(Proxy::all(proxy).context("invalid proxy URL")?);
        }
        let of_pod = || Secret::File(Path::new(ACCOUNT).join("namespace")).read().ok();
        let url = url.trim_end_matches('/').to_owned();
        Ok(ApiServer { client: builder.build()?, url, login, own_namespace: namespace.or_else(of_pod) })
    }

    /// Sends a request; `timeout` includes the whole body.
    pub(super) async fn get(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Response> {
        let parameters: Vec<_> = parameters.iter().filter(|(_, value)| !value.is_empty()).collect();
        let mut request = self.client.get(format!("{}{path}", self.url)).query(&parameters).timeout(timeout);
        // The token file is rotated while the pod runs.
        if let Some(value) = self.login.header().context("failed to read the credentials")? {
            request = request.header(AUTHORIZATION, value);
        }
        let response =
            request.send().await.with_context(|| format!("failed to connect to `{}`", self.url))?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                bail!(
                    "GET {path}: {status}; check the credentials and their role: {}",
                    response::excerpt(response).await
                )
            }
            status => bail!("GET {path}: {status}: {}", response::excerpt(response).await),
        }
    }
}

/// Uses the job's settings, and the pod's service account for any that are missing.
fn from_settings(config: &Kubernetes) -> Result<Access> {
    let url = match &config.api_server {
        Some(url) if url.contains("://") => url.clone(),
        Some(host) => format!("https://{host}"),
        None => {
            let missing = "the agent does not run in a pod; set `api_server` or `kubeconfig_file`";
            let variable = |name| std::env::var(name).context(missing);
            let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
            if host.contains(':') {
                format!("https://[{host}]:{port}")
            } else {
                format!("https://{host}:{port}")
            }
        }
    };
    let of_account =
        |name: &str| Some(Path::new(ACCOUNT).join(name)).filter(|path| path.exists()).map(Secret::File);
    let tls = Tls {
        authorities: config.tls.authorities.clone().or_else(|| of_account("ca.crt")),
        ..config.tls.clone()
    };
    let login = match (&config.login, of_account("token")) {
        (Login::None, Some(token)) if tls.certificate.is_none() => Login::Token("Bearer".into(), token),
        (login, _) => login.clone(),
    };
    Ok(Access { url, login, tls, proxy: config.proxy.clone(), namespace: None })
}

/// The files with credentials and certificates that a kubeconfig file names. It has none if it cannot be read yet.
pub(crate) fn kubeconfig_files(path: &Path) -> Vec<PathBuf> {
    let Ok(Access { login, tls, .. }) = kubeconfig(path) else { return Vec::new() };
    let token = if let Login::Token(_, token) = login { Some(token) } else { None };
    let secrets = [token, tls.authorities, tls.certificate, tls.key].into_iter().flatten();

    secrets.filter_map(|secret| if let Secret::File(path) = secret { Some(path) } else { None }).collect()
}

/// The cluster and user of the current context of a kubeconfig file.
fn kubeconfig(path: &Path) -> Result<Access> {
    let root = yaml::read(&grapevine_tls::text::read(path)?)?;
    let named = |list: &str, kind: &str, name: Option<&str>| {
        let mut items = field(&root, list).map_or(&[][..], Node::items).iter();
        items.find(|item| name.is_some() && text(item, "name") == name).and_then(|item| field(item, kind))
    };
    let context = named("contexts", "context", text(&root, "current-context"))
        .context("the kubeconfig has no current context")?;
    let cluster = named("clusters", "cluster", text(context, "cluster"))
        .context("the current context has no cluster")?;
    let user = named("users", "user", text(context, "user")).context("the current context has no user")?;
    if let Some(method) = ["exec", "auth-provider"].into_iter().find(|method| field(user, method).is_some()) {
        bail!("`{method}` is not supported; use a token or a client certificate");
    }
    let file =
        |name: &str| Secret::File(path.parent().map_or_else(|| PathBuf::from(name), |dir| dir.join(name)));
    let secret = |node: &Node, name: &str| -> Result<Option<Secret>> {
        let Some(data) = text(node, &format!("{name}-data")) else { return Ok(text(node, name).map(file)) };
        let bytes =
            STANDARD.decode(data.trim()).with_context(|| format!("failed to decode `{name}-data`"))?;
        Ok(Some(Secret::Text(String::from_utf8(bytes)?)))
    };
    let given = |name: &str| text(user, name).map(|value| Secret::Text(value.to_owned()));
    let login = match (text(user, "tokenFile").map(file).or_else(|| given("token")), text(user, "username")) {
        (Some(token), _) => Login::Token("Bearer".into(), token),
        (None, Some(name)) => Login::Basic(
            name.to_owned(),
            given("password").context("the current context's user has no password")?,
        ),
        (None, None) => Login::None,
    };
    Ok(Access {
        url: text(cluster, "server").context("the current context's cluster has no server")?.to_owned(),
        login,
        tls: Tls {
            authorities: secret(cluster, "certificate-authority")?,
            certificate: secret(user, "client-certificate")?,
            key: secret(user, "client-key")?,
            trusts_anyone: text(cluster, "insecure-skip-tls-verify") == Some("true"),
        },
        proxy: text(cluster, "proxy-url").map(str::to_owned),
        namespace: text(context, "namespace").map(str::to_owned),
    })
}

fn field<'n>(node: &'n Node, name: &str) -> Option<&'n Node> {
    let Content::Map(pairs) = &node.content else { return None };
    pairs
        .iter()
        .find(|(_, key, value)| key == name && value.content != Content::Null)
        .map(|(.., value)| value)
}

fn text<'n>(node: &'n Node, name: &str) -> Option<&'n str> {
    field(node, name)?.text().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use grapevine_tls::secret::Secret;

    use super::{Access, kubeconfig};
    use crate::config::{Login, Tls};

    #[test]
    fn a_kubeconfig_gives_the_cluster_and_user_of_its_current_context() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let text = "current-context: b\ncontexts:\n- {name: a, context: {cluster: x, user: x}}\n\
                    - {name: b, context: {cluster: c, user: u, namespace: shop}}\n\
                    clusters: [{name: c, cluster: {server: 'https://c:6443', certificate-authority-data: Y2E=}}]\n\
                    users: [{name: u, user: {tokenFile: token, client-key: /etc/key}}]\n";
        std::fs::write(&path, text).unwrap();
        let tls = Tls {
            authorities: Some(Secret::Text("ca".into())),
            key: Some(Secret::File("/etc/key".into())),
            ..Tls::default()
        };
        let login = Login::Token("Bearer".into(), Secret::File(dir.path().join("token")));
        let expected =
            Access { url: "https://c:6443".into(), login, tls, proxy: None, namespace: Some("shop".into()) };
        assert_eq!(kubeconfig(&path).unwrap(), expected);

        std::fs::write(&path, text.replace("tokenFile: token", "exec: {command: aws}")).unwrap();
        assert!(kubeconfig(&path).unwrap_err().to_string().contains("`exec` is not supported"));
    }
}
