//! The table `inet skiff-policy` in the kernel. Every change is one transaction.

use skiff_nftables::{Nft, delete_table, netlink};

use crate::ruleset::Ruleset;
use crate::{Error, blocking};

const NAME: &str = "skiff-policy";
/// A table that exists only within a transaction.
const TRIAL: &str = "skiff-policy-trial";

pub(crate) struct Table {
    nft: Option<Nft>,
    /// What the kernel has; `None` where that is not known.
    content: Option<Ruleset>,
    /// The generation of the kernel's ruleset at which `content` was true.
    generation: Option<u32>,
    /// Whether rules may have been written, by this run or the last.
    pub(crate) programmed: bool,
}

impl Table {
    pub(crate) fn new(programmed: bool) -> Table {
        Table { nft: None, content: None, generation: None, programmed }
    }

    async fn nft(&mut self) -> Result<Nft, Error> {
        if self.nft.is_none() {
            self.nft = blocking(Nft::find).await;
        }
        self.nft.clone().ok_or(Error::NoNft)
    }

    /// What the kernel has; if nft fails, what it last had.
    pub(crate) async fn read(&mut self) -> Option<&Ruleset> {
        let _ = self.refresh().await;
        self.content.as_ref()
    }

    /// Lists the table, if somebody else has changed nftables.
    async fn refresh(&mut self) -> Result<(), Error> {
        let generation = blocking(netlink::generation).await;
        if self.content.is_some() && generation.is_some() && generation == self.generation {
            return Ok(());
        }
        let listed = match self.list().await {
            Ok(listed) => listed,
            // A host whose nft has never worked has no table.
            Err(error) if self.content.is_none() && (!self.programmed || matches!(error, Error::NoNft)) => {
                Some(Ruleset::default())
            }
            Err(error) => return Err(error),
        };
        self.generation = generation;
        match (&self.content, &listed) {
            (Some(known), Some(listed)) if known.is_listed_as(listed) => return Ok(()),
            (Some(known), _) if !known.is_empty() => {
                tracing::warn!("the nftables table {NAME} was flushed or changed; restoring it");
            }
            _ => {}
        }
        self.content = listed;
        Ok(())
    }

    async fn list(&mut self) -> Result<Option<Ruleset>, Error> {
        let nft = self.nft().await?;
        Ok(match nft.list_table("inet", NAME).await? {
            Some(listing) => Ruleset::parse(&listing),
            None => Some(Ruleset::default()),
        })
    }

    /// Makes the table so; an empty ruleset deletes it. `verify` looks for changes by others first.
    pub(crate) async fn sync(&mut self, desired: &Ruleset, verify: bool) -> Result<(), Error> {
        if self.content.as_ref().is_none_or(|known| verify && !(known.is_empty() && desired.is_empty())) {
            self.refresh().await?;
        }
        if self.content.as_ref() != Some(desired) {
            self.write(desired).await?;
        }
        self.programmed = !desired.is_empty();
        Ok(())
    }

    async fn write(&mut self, desired: &Ruleset) -> Result<(), Error> {
        let (nft, table) = (self.nft().await?, format!("inet {NAME}"));
        let before = self.generation.take();
        // By the difference, also after a restart: the hooks and sets that packets are passing stay in place.
        let updated = match self.content.as_ref().filter(|old| !old.is_empty() && !desired.is_empty()) {
            Some(old) => {
                let result = nft.apply(&desired.script_from(old, &table)).await;
                result
                    .inspect_err(
                        |error| tracing::info!(%error, "cannot update the table {NAME}; replacing it"),
                    )
                    .is_ok()
            }
            None => false,
        };
        if !updated {
            let mut script = delete_table("inet", NAME);
            if !desired.is_empty() {
                script += &desired.script_from(&Ruleset::default(), &table);
            }
            nft.apply(&script).await?;
        }
        let after = blocking(netlink::generation).await;
        self.generation = after.filter(|after| before.map(|before| before.wrapping_add(1)) == Some(*after));
        self.content = Some(desired.clone());
        Ok(())
    }

    /// Tries whether nft and the kernel take a ruleset, without a packet passing it.
    pub(crate) async fn trial(&mut self, ruleset: &Ruleset) -> Result<(), Error> {
        let script = ruleset.script_from(&Ruleset::default(), &format!("inet {TRIAL}"));
        Ok(self.nft().await?.apply(&format!("{script}delete table inet {TRIAL}\n")).await?)
    }
}
