//! The columns that mark a device as disabled.
//!
//! No list has every heading. The cells of all other columns are therefore checked too, and a doubtful row is disabled and named.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{Doubt, Sheet, SheetError, dates};

/// The words of headings and cells, as [`folded`] returns them.
const VOCABULARY: [(Word, &str); 6] = [
    (
        Word::Enabled,
        "active enabled enable activated allowed approved authorized authorised valid inuse inservice \
         aktiv aktiviert freigegeben inbetrieb actif activé activo habilitado attivo ativo actief",
    ),
    (
        Word::Disabled,
        "disabled disable inactive deactivated blocked revoked suspended locked banned retired decommissioned \
         deleted removed archived expired stolen lost denied blacklisted quarantined terminated scrapped \
         notactive notenabled notinuse outofservice inaktiv deaktiviert gesperrt stillgelegt außerbetrieb \
         inactif désactivé bloqué inactivo desactivado deshabilitado bloqueado inattivo disattivato inativo \
         inactief geblokkeerd",
    ),
    (
        Word::Yes,
        "yes y true t 1 x on ✓ ✔ ☑ ja j wahr oui vrai sí si sì verdadero vero sim verdadeiro waar",
    ),
    (Word::No, "no n false f 0 off ✗ ✘ ☐ nein falsch non faux falso não nee onwaar"),
    (
        Word::Working,
        "ok online offline new installed deployed provisioned registered live ready running production",
    ),
    (Word::Status, "status lifecycle zustand statut"),
];

/// Headings of a status, and also of a part of an address.
const STATE: [&str; 4] = ["state", "état", "estado", "stato"];

/// An unreadable cell below these headings stops the import. Lists with any other heading must import, as in 0.2.0.
const STRICT: [&str; 6] = ["disabled", "enabled", "active", "inactive", "blocked", "revoked"];

/// Parts of a heading that leave its meaning as it is, as in `is_active` and `disabled_at`.
const PREFIXES: [&str; 7] = ["", "is", "device", "account", "user", "login", "key"];
const SUFFIXES: [&str; 4] = ["", "flag", "yn", "yesno"];
const TIME_SUFFIXES: [&str; 6] = ["at", "on", "date", "since", "am", "seit"];

/// Below an unknown heading these describe something else, such as a warranty or a door.
const EVERYDAY_WORDS: [&str; 2] = ["expired", "locked"];

static WORDS: LazyLock<BTreeMap<&str, Word>> = LazyLock::new(|| {
    let lists = VOCABULARY.into_iter();
    lists.flat_map(|(word, list)| list.split(' ').map(move |text| (text, word))).collect()
});

#[derive(Clone, Copy, PartialEq)]
enum Word {
    Enabled,
    Disabled,
    Yes,
    No,
    /// A status that keeps no device out.
    Working,
    Status,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// The name, the key, or another field of the device.
    Field,
    Ignored,
    /// A device needs a yes.
    Enabling,
    /// A yes disables the device.
    Disabling,
    Status,
    /// A status if one of its cells is a state, and otherwise unused.
    StatusOrPlace,
    /// A part of the heading is a state, as in `Blocked by IT`.
    Suspect {
        disabled_by: Word,
    },
    Other,
}

#[allow(clippy::struct_excessive_bools, reason = "independent facts about a column")]
pub(super) struct Column {
    label: String,
    kind: Kind,
    is_strict: bool,
    is_blank: bool,
    has_flags: bool,
    has_states: bool,
    /// The first unreadable cell above all states of the column.
    first_unreadable: Option<usize>,
    doubt: Option<Doubt>,
}

impl Column {
    pub fn new(heading: &str, number: usize) -> Self {
        Self {
            label: if heading.is_empty() { number.to_string() } else { heading.to_owned() },
            kind: kind(heading),
            is_strict: STRICT.contains(&&*folded(heading)),
            is_blank: heading.is_empty(),
            has_flags: false,
            has_states: false,
            first_unreadable: None,
            doubt: None,
        }
    }

    pub fn ignore(&mut self) {
        self.kind = Kind::Ignored;
    }

    pub fn use_as_field(&mut self) {
        self.kind = Kind::Field;
    }

    /// Whether an empty cell disables its device.
    pub fn needs_yes(&self) -> bool {
        self.kind == Kind::Enabling
    }

    pub fn disables(&mut self, cell: &str, line: usize) -> Result<bool, SheetError> {
        // Databases export an empty cell as NULL.
        if cell.is_empty() || cell == "NULL" || matches!(self.kind, Kind::Field | Kind::Ignored) {
            return Ok(self.needs_yes());
        }
        self.is_blank = false;
        let is_date = || !dates::readings(cell, None).is_empty();
        // Folding would make a yes of `-1`.
        let found = word(&folded(cell)).filter(|_| !cell.starts_with("-1"));
        let off = match (self.kind, found) {
            (Kind::Other, Some(Word::Disabled)) if EVERYDAY_WORDS.contains(&&*folded(cell)) => {
                false
            }
            (Kind::Suspect { .. } | Kind::Other, Some(Word::Disabled)) => {
                self.disable_in_doubt(line)
            }
            (Kind::Suspect { disabled_by }, Some(word)) if word == disabled_by => {
                self.disable_in_doubt(line)
            }
            (Kind::Suspect { .. } | Kind::Other, _) => {
                self.has_flags |= matches!(found, Some(Word::Yes | Word::No | Word::Enabled));
                false
            }
            (_, Some(Word::Disabled)) | (Kind::Disabling, Some(Word::Yes)) => true,
            (_, Some(Word::Enabled)) | (Kind::Disabling, Some(Word::No)) => false,
            (_, Some(Word::No)) => true,
            // A cross is a yes only below a question.
            (_, Some(Word::Yes)) if self.needs_yes() || !cell.eq_ignore_ascii_case("x") => false,
            (Kind::Status | Kind::StatusOrPlace, Some(Word::Working)) => false,
            (Kind::Enabling | Kind::Disabling, None) if is_date() => !self.needs_yes(),
            _ if self.is_strict => return Err(SheetError::State(line, self.label.clone())),
            _ if self.has_states || self.kind == Kind::Disabling => self.disable_in_doubt(line),
            _ => {
                self.first_unreadable.get_or_insert(line);
                return Ok(false);
            }
        };
        // `ON` and `OK` are places too.
        self.has_states |= off || found == Some(Word::Enabled) || self.kind != Kind::StatusOrPlace;
        Ok(off)
    }

    /// Whether an unreadable cell passed before the column proved to hold states.
    pub fn needs_second_pass(&self) -> bool {
        self.has_states && self.first_unreadable.is_some()
    }

    pub fn rewind(&mut self) {
        (self.first_unreadable, self.doubt) = (None, None);
    }

    /// Names the column in `sheet` if it was doubtful or not used.
    pub fn finish(self, sheet: &mut Sheet) {
        let is_unused = self.first_unreadable.is_some()
            || matches!(self.kind, Kind::Ignored | Kind::Suspect { .. } | Kind::Other);
        if let Some(doubt) = self.doubt {
            sheet.doubts.push(doubt);
        } else if is_unused && !self.is_blank {
            sheet.unused_flags.extend(self.has_flags.then(|| self.label.clone()));
            sheet.unused.push(self.label);
        }
    }

    fn disable_in_doubt(&mut self, first_line: usize) -> bool {
        let first = || Doubt { column: self.label.clone(), first_line, rows: 0 };
        self.doubt.get_or_insert_with(first).rows += 1;
        true
    }
}

fn kind(heading: &str) -> Kind {
    let whole = folded(heading);
    let rests = PREFIXES.into_iter().filter_map(|prefix| whole.strip_prefix(prefix));
    let mut stems = rests.flat_map(|rest| {
        SUFFIXES.iter().chain(&TIME_SUFFIXES).filter_map(|suffix| rest.strip_suffix(suffix))
    });
    // `Disabled on` holds a state, but `Activated on` and `Status date` do not.
    let is_time = TIME_SUFFIXES.iter().any(|end| whole.ends_with(end));
    let found = stems.find_map(kind_of_word).filter(|kind| !is_time || *kind == Kind::Disabling);
    found.unwrap_or_else(|| {
        let starts = heading.match_indices(char::is_uppercase).map(|(at, _)| &heading[at..]);
        let parts = heading.split(|c: char| !c.is_alphanumeric()).chain(starts.rev().take(1));
        let kinds = parts.filter_map(|part| kind_of_word(&folded(part)));
        match kinds.max_by_key(|kind| *kind == Kind::Disabling) {
            Some(Kind::Disabling) => Kind::Suspect { disabled_by: Word::Yes },
            Some(_) => Kind::Suspect { disabled_by: Word::No },
            None => Kind::Other,
        }
    })
}

fn kind_of_word(text: &str) -> Option<Kind> {
    match word(text) {
        Some(Word::Enabled) => Some(Kind::Enabling),
        Some(Word::Disabled) => Some(Kind::Disabling),
        Some(Word::Status) => Some(Kind::Status),
        _ if text == "off" => Some(Kind::Disabling),
        _ => STATE.contains(&text).then_some(Kind::StatusOrPlace),
    }
}

fn word(text: &str) -> Option<Word> {
    WORDS.get(text).copied()
}

/// In lower case, and without spaces and punctuation.
fn folded(text: &str) -> String {
    let kept = text.chars().filter(|c| !c.is_whitespace() && !c.is_ascii_punctuation());
    kept.flat_map(char::to_lowercase).collect()
}
