//! The identity of a data directory, and the human-readable `IDENTITY` file that stores it.
//!
//! The file also has the directory's format, its incarnation (a random id chosen when it is first opened) and
//! the boot count. The sled database keeps a copy. The last line is a checksum of all other lines.

use std::fmt;

use quorate_types::{ClusterId, Incarnation, MemberName, NodeId};

/// The replica that a data directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its node id.
    pub node: NodeId,
    /// The unique id of this directory; see [`crate::StoreMetadata::incarnation`].
    pub incarnation: Incarnation,
    /// The replica's name.
    pub name: MemberName,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} (node {} of cluster {}, incarnation {})",
            self.name, self.node, self.cluster, self.incarnation
        )
    }
}

/// The newest data directory format that this version reads and writes.
///
/// Format 1 has log chunks in `log/`, snapshots of format 1, and metadata in sled 0.34.
pub(crate) const DIRECTORY_FORMAT: u64 = 1;

const TITLE: &str = "# Written by quorate: names this data directory. Do not edit.";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IdentityFile {
    pub(crate) incarnation: Incarnation,
    pub(crate) identity: Option<Identity>,
    pub(crate) boots: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IdentityFileError {
    Newer { found: u64 },
    Damaged(&'static str),
}

impl IdentityFile {
    pub(crate) fn encode(&self) -> String {
        let incarnation = self.incarnation;
        let mut text = format!("{TITLE}\nformat {DIRECTORY_FORMAT}\nincarnation {incarnation}\n");
        if let Some(id) = &self.identity {
            text.push_str(&format!(
                "cluster {}\nnode {}\nname {}\n",
                id.cluster, id.node, id.name
            ));
        }
        text.push_str(&format!("boots {}\n", self.boots));
        let crc = crc32fast::hash(text.as_bytes());
        text.push_str(&format!("crc32 {crc:08x}\n"));
        text
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, IdentityFileError> {
        use IdentityFileError::Damaged;
        let text = str::from_utf8(bytes).map_err(|_| Damaged("it is not text"))?;
        let body_bytes = text.strip_suffix('\n').and_then(|t| t.rfind('\n')).map(|i| i + 1);
        let (body, last) = text.split_at(body_bytes.ok_or(Damaged("its last line is missing"))?);
        // Compare as text, so that no other spelling of the same number passes.
        if last != format!("crc32 {:08x}\n", crc32fast::hash(body.as_bytes())) {
            return Err(Damaged("its checksum does not match"));
        }

        let mut lines = body.lines();
        if lines.next() != Some(TITLE) {
            return Err(Damaged("its first line is not the Quorate header"));
        }
        let mut field = |name: &'static str, missing: &'static str| {
            let value = lines
                .next()
                .and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.map(str::to_owned).ok_or(Damaged(missing))
        };
        let format = field("format", "the format is missing")?;
        let format = format
            .parse()
            .map_err(|_| Damaged("the format is not a number"))?;
        if format > DIRECTORY_FORMAT {
            return Err(IdentityFileError::Newer { found: format });
        }
        let incarnation = field("incarnation", "the incarnation is missing")?;
        let incarnation = incarnation
            .parse()
            .map_err(|_| Damaged("the incarnation is not a valid id"))?;
        let identity = if body.lines().count() > 4 {
            let (cluster, node) = (
                field("cluster", "the cluster is missing")?,
                field("node", "the node is missing")?,
            );
            let name = field("name", "the name is missing")?;
            Some(Identity {
                cluster: cluster
                    .parse()
                    .map_err(|_| Damaged("the cluster is not a valid id"))?,
                node: NodeId(node.parse().map_err(|_| Damaged("the node is not a number"))?),
                incarnation,
                name: MemberName::new(name).map_err(|_| Damaged("the name is not valid"))?,
            })
        } else {
            None
        };
        let boots = field("boots", "the boot count is missing")?;
        let boots = boots
            .parse()
            .map_err(|_| Damaged("the boot count is not a number"))?;
        match lines.next() {
            None => Ok(Self {
                incarnation,
                identity,
                boots,
            }),
            Some(_) => Err(Damaged("it has an extra line")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> IdentityFile {
        IdentityFile {
            incarnation: Incarnation(7),
            identity: Some(Identity {
                cluster: ClusterId(0xc1),
                node: NodeId(3),
                incarnation: Incarnation(7),
                name: MemberName::new("quorate-0").expect("a name"),
            }),
            boots: 12,
        }
    }

    #[test]
    fn encoding_matches_the_golden_text() {
        let want = "# Written by quorate: names this data directory. Do not edit.\nformat 1\n\
                    incarnation 00000000000000000000000000000007\n\
                    cluster 000000000000000000000000000000c1\nnode 3\nname quorate-0\nboots 12\ncrc32 5a657f91\n";
        let text = sample().encode();
        assert_eq!(text, want);
        let fresh = IdentityFile::default();
        assert_eq!(IdentityFile::decode(fresh.encode().as_bytes()), Ok(fresh));
        assert_eq!(IdentityFile::decode(text.as_bytes()), Ok(sample()));
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let text = sample().encode().into_bytes();
        for bit in 0..text.len() * 8 {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(IdentityFile::decode(&flipped).is_err(), "bit {bit}");
        }
        for len in 0..text.len() {
            assert!(IdentityFile::decode(&text[..len]).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn newer_format_is_distinguished_from_damage() {
        let body = format!("{TITLE}\nformat 2\nsomething new\n");
        let text = format!("{body}crc32 {:08x}\n", crc32fast::hash(body.as_bytes()));
        assert_eq!(
            IdentityFile::decode(text.as_bytes()),
            Err(IdentityFileError::Newer { found: 2 })
        );
    }
}
