//! The URLs of the hub: those in the token, and those that the hub announced, which a state file keeps across restarts.

use grapevine_base::runtime::env::Env;
use grapevine_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

use crate::sites::link::HubUrl;
use crate::sites::token::{Token, URLS_MAX};

const FILE: StateFile<FileContent> = StateFile::json("hub-urls.json", 1 << 20);

#[derive(Serialize, Deserialize)]
struct FileContent {
    /// The invitation to which the URLs belong. The secret of another one must not be sent to them.
    hub_id: u64,
    urls: Vec<String>,
}

/// The URLs for one token.
#[derive(Debug)]
pub(super) struct HubUrls {
    hub_id: u64,
    of_token: Vec<HubUrl>,
    announced: Vec<HubUrl>,
}

impl HubUrls {
    fn new(token: &Token) -> Self {
        HubUrls { hub_id: token.hub_id(), of_token: token.hub_urls().collect(), announced: Vec::new() }
    }

    pub(super) async fn load(env: &Env, token: &Token) -> Self {
        let mut urls = HubUrls::new(token);
        match FILE.read(env).await {
            Ok(Some(file)) if file.hub_id == urls.hub_id => urls.announced = urls.merged(&file.urls, true),
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(file = FILE.name, %error, "failed to read the hub's URLs; using those in the token")
            }
        }
        urls
    }

    /// All URLs, in the order in which they are tried.
    pub(super) fn all(&self) -> impl Iterator<Item = &HubUrl> {
        self.of_token.iter().chain(&self.announced)
    }

    /// Remembers announced URLs. If the list `is_complete`, it replaces the earlier ones.
    pub(super) async fn learn(&mut self, env: &Env, announced: &[String], is_complete: bool) {
        let merged = self.merged(announced, is_complete);
        if merged == self.announced {
            return;
        }
        let content =
            FileContent { hub_id: self.hub_id, urls: merged.iter().map(HubUrl::to_string).collect() };
        self.announced = merged;
        if let Err(error) = FILE.write(env, content).await {
            tracing::warn!(file = FILE.name, %error, "failed to save the hub's URLs; using them until the next restart");
        }
    }

    fn merged(&self, announced: &[String], is_complete: bool) -> Vec<HubUrl> {
        // The loopback address of a hub on another host would lead to some program on this one.
        let is_local = self.of_token.iter().any(HubUrl::is_loopback);
        let valid = announced.iter().filter_map(|url| url.parse::<HubUrl>().ok());
        let earlier = if is_complete { &[] } else { &self.announced[..] };
        let mut urls: Vec<HubUrl> = Vec::new();
        for url in valid.filter(|url| is_local || !url.is_loopback()).chain(earlier.iter().cloned()) {
            if urls.len() < URLS_MAX && !urls.contains(&url) && !self.of_token.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::runtime::env::Env;

    use super::HubUrls;
    use crate::sites::token::{Token, URLS_MAX};

    #[tokio::test]
    async fn safe_announced_urls_are_remembered_for_the_same_invitation() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::system(dir.path().to_owned());
        let token = Token { urls: vec!["https://a.test".to_owned()], ..Token::example(&[]) };
        let saved = async |token: &Token| -> Vec<String> {
            HubUrls::load(&env, token).await.all().map(ToString::to_string).collect()
        };
        let mut urls = HubUrls::load(&env, &token).await;
        let announced = ["https://a.test/", "https://b.test", "http://c.test", "http://127.0.0.1:1", "?"];
        urls.learn(&env, &announced.map(str::to_owned), false).await;
        urls.learn(&env, &["https://d.test".to_owned()], false).await;
        assert_eq!(saved(&token).await, ["https://a.test", "https://d.test", "https://b.test"]);
        assert_eq!(saved(&Token { secret: "other".to_owned(), ..token.clone() }).await, ["https://a.test"]);

        urls.learn(&env, &(0..99).map(|n| format!("https://n{n}.test")).collect::<Vec<String>>(), false)
            .await;
        assert_eq!(saved(&token).await.len(), 1 + URLS_MAX);
        urls.learn(&env, &[], true).await;
        assert_eq!(saved(&token).await, ["https://a.test"]);
    }
}
