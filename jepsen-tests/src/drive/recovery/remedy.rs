//! Reads the advice in a refusal. The owner does nothing about a refusal that its text does not name.

use super::check::Violation;

/// The most refusals that one command may give in a row.
const MAX_REFUSALS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Mount the share.
    Mount,
    /// Name the cluster's snapshots by this selector.
    Select(String),
    /// Start the servers that are down, and wait for them.
    StartServers,
    StopServers,
    DropOldCas,
    /// Run `skiff node delete` for this host.
    DeleteNode(u8),
    /// Set the cluster's `--datastore-endpoint`, or none for the embedded etcd.
    Endpoint,
    /// Set `--server`, to this URL if one is named.
    Join(Option<String>),
    /// Give the token of the cluster, or of the snapshot.
    Token,
    /// Add this flag, which confirms that another cluster's data is replaced.
    Accept(String),
    Restore,
}

/// The remedies in a message, in the order in which the owner tries them.
pub(super) fn named(message: &str) -> Vec<Remedy> {
    let words: Vec<_> =
        message.split_whitespace().map(|word| word.trim_matches(|c| "`.,;:()".contains(c))).collect();
    let starting =
        |prefix| words.iter().filter(move |word| word.starts_with(prefix)).map(|word| (*word).to_owned());
    let after = |first| words.windows(2).filter(move |pair| pair[0] == first).map(|pair| pair[1]);
    let text = message.to_lowercase();
    let says =
        |phrases: &[&str], remedy| phrases.iter().any(|phrase| text.contains(phrase)).then_some(remedy);
    let url = after("--server").find(|word| word.starts_with("https://10.")).map(str::to_owned);

    let mut remedies = Vec::from_iter(says(&["mount"], Remedy::Mount));
    remedies.extend(starting("newest:").map(Remedy::Select));
    remedies.extend(says(&["start them"], Remedy::StartServers));
    remedies.extend(says(&["stop "], Remedy::StopServers));
    remedies.extend(says(&["--drop-old"], Remedy::DropOldCas));
    remedies.extend(
        after("delete").filter_map(|name| name.strip_prefix('n')?.parse().ok()).map(Remedy::DeleteNode),
    );
    remedies.extend(says(&["--datastore-endpoint"], Remedy::Endpoint));
    remedies.extend(says(&["--server"], Remedy::Join(url)));
    remedies.extend(says(&["--token", "server/token", "the token"], Remedy::Token));
    remedies.extend(starting("--accept-datastore=").map(Remedy::Accept));
    remedies.extend(says(&["restore "], Remedy::Restore));
    remedies
}

/// The refusals of one command so far, each with the remedy that was followed.
#[derive(Default)]
pub(super) struct Refusals(Vec<(String, Remedy)>);

impl Refusals {
    pub(super) fn first(&self) -> Option<&String> {
        self.0.first().map(|(message, _)| message)
    }

    pub(super) fn followed(&self, remedy: &Remedy) -> bool {
        self.0.iter().any(|(_, followed)| followed == remedy)
    }

    /// Chooses the remedy for one more refusal. Another cause may show once the first is gone; the same may not.
    pub(super) fn choose(
        &mut self,
        message: &str,
        applies: impl Fn(&Remedy) -> bool,
    ) -> Result<Remedy, Violation> {
        let is_stuck = self.0.len() >= MAX_REFUSALS || self.0.iter().any(|(earlier, _)| earlier == message);
        let remedy = named(message).into_iter().find(|remedy| !self.followed(remedy) && applies(remedy));
        match (remedy.filter(|_| !is_stuck), self.0.last()) {
            (Some(remedy), _) => {
                self.0.push((message.to_owned(), remedy.clone()));
                Ok(remedy)
            }
            (None, Some((_, last))) => Err(Violation::RemedyFailed(format!("{last:?}"), message.to_owned())),
            (None, None) => Err(Violation::NoRemedy(message.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_taken_from_the_message() {
        assert_eq!(
            named(
                "run `skiff node delete n3`, or use --server https://10.77.0.2:6443. Or --accept-datastore=17."
            ),
            [
                Remedy::DeleteNode(3),
                Remedy::Join(Some("https://10.77.0.2:6443".into())),
                Remedy::Accept("--accept-datastore=17".into())
            ]
        );
    }

    #[test]
    fn a_refusal_needs_a_remedy_that_applies_and_ends_it() {
        let mut refusals = Refusals::default();
        assert!(matches!(refusals.choose("it failed", |_| true), Err(Violation::NoRemedy(_))));
        assert!(matches!(refusals.choose("mount it", |_| false), Err(Violation::NoRemedy(_))));
        assert_eq!(refusals.choose("mount it", |_| true), Ok(Remedy::Mount));
        assert_eq!(refusals.choose("set --server or --token", |_| true), Ok(Remedy::Join(None)));
        for again in ["set --server or --token", "mount that"] {
            assert!(matches!(refusals.choose(again, |_| true), Err(Violation::RemedyFailed(..))), "{again}");
        }
    }
}
