//! Decodes a signed accusation independently of the mesh's own decoder.
//!
//! This reimplements the format of `proto/src/base/codec`: a version byte, then the fields in order. Integers
//! use bincode's variable width: one byte below 251; otherwise 251, 252 or 253, followed by 2, 4 or 8
//! little-endian bytes. Arrays are raw, lists have a length prefix, and variants are encoded by index.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Accusation {
    pub(super) subject: u64,
    pub(super) subject_key: [u8; 32],
    /// True for isolation, false for demotion.
    pub(super) isolates: bool,
    pub(super) electorate: u64,
    pub(super) by: u64,
    pub(super) grounds: Vec<EvidenceItem>,
    pub(super) unix_ms: u64,
    /// The incarnation and sequence number of the last report that the accuser received from the accused.
    pub(super) heard: Option<(u64, u64)>,
}

/// One piece of evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EvidenceItem {
    Contradiction([u8; 32], [u8; 32]),
    Confession([u8; 32]),
    AtHome,
    Probed(u64),
    Flooded,
    Silence,
    Withholding,
    AccessChanged,
    FilesChanged,
}

const GROUNDS_MAX: u64 = 10;

/// Returns `None` for malformed input or trailing bytes.
pub(super) fn accusation(bytes: &[u8]) -> Option<Accusation> {
    let mut reader = Reader(bytes);
    if reader.byte()? != 1 {
        return None;
    }
    let (subject, subject_key) = (reader.number()?, reader.array()?);
    let isolates = match reader.number()? {
        0 => false,
        1 => true,
        _ => return None,
    };
    let (electorate, by) = (reader.number()?, reader.number()?);
    let count = reader.number().filter(|count| *count <= GROUNDS_MAX)?;
    let grounds = (0..count).map(|_| reader.evidence_item()).collect::<Option<Vec<_>>>()?;
    let unix_ms = reader.number()?;
    let heard = match reader.byte()? {
        0 => None,
        1 => Some((reader.number()?, reader.number()?)),
        _ => return None,
    };
    let said = Accusation { subject, subject_key, isolates, electorate, by, grounds, unix_ms, heard };
    reader.0.is_empty().then_some(said)
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*byte)
    }

    fn array(&mut self) -> Option<[u8; 32]> {
        let (array, rest) = self.0.split_first_chunk::<32>()?;
        self.0 = rest;
        Some(*array)
    }

    fn number(&mut self) -> Option<u64> {
        let width = match self.byte()? {
            251 => 2,
            252 => 4,
            253 => 8,
            254.. => return None,
            small => return Some(small.into()),
        };
        let (little, rest) = self.0.split_at_checked(width)?;
        self.0 = rest;
        Some(little.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    fn evidence_item(&mut self) -> Option<EvidenceItem> {
        Some(match self.number()? {
            0 => EvidenceItem::Contradiction(self.array()?, self.array()?),
            1 => EvidenceItem::Confession(self.array()?),
            2 => EvidenceItem::AtHome,
            3 => EvidenceItem::Probed(self.number().filter(|probe| *probe < 4)?),
            4 => {
                self.number()?;
                EvidenceItem::Flooded
            }
            5 => EvidenceItem::Silence,
            6 => EvidenceItem::Withholding,
            7 => EvidenceItem::AccessChanged,
            8 => EvidenceItem::FilesChanged,
            _ => return None,
        })
    }
}
