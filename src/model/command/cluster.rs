//! Commands about the cluster itself: its identity, managers' ids, tokens, the breaker, how long runners may be silent.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{AcmeStep, Precondition};
#[cfg(doc)]
use crate::{Authority, Liveness};
use crate::{
    BackupKind, BackupPlan, BackupReport, GatewayPolicy, HostName, JoinToken, JoinTokenId, KeyFingerprint,
    LivenessTimeouts, ManagerId, Name, Revision, Sealed, SettingChange, Token, TokenId,
};

/// A change of the cluster itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ClusterCommand {
    /// The first command of a cluster; a second one is refused.
    Bootstrap {
        /// The cluster's random id.
        cluster_id: String,
        /// The first admin's token.
        admin: Token,
        /// The first join token, for runners.
        join: JoinToken,
        /// The first id that is free for a further manager.
        next_manager: ManagerId,
    },
    /// Takes the next free manager id, for ever.
    AllocateManager {
        /// The join token that was shown.
        token: JoinTokenId,
        /// The data directory the id belongs to, for ever.
        incarnation: u64,
    },
    /// Retires a manager's id, so that no manager can join with it again. The secrets that the manager knew are replaced: join
    /// tokens are revoked, except those of adoptions in progress, and a CA rotation starts.
    RetireManager(ManagerId),
    /// Adds an API token.
    CreateToken(Token),
    /// Removes an API token.
    RevokeToken(TokenId),
    /// Adds a join token.
    CreateJoinToken(JoinToken),
    /// Removes a join token.
    RevokeJoinToken(JoinTokenId),
    /// So many containers fell silent at once that silence means nothing. Never forwarded to a later
    /// leader, whose clock begins anew.
    OpenBreaker {
        /// The term of the leader that judges; an entry of another term refuses it.
        term: u64,
        /// The breaker's version this was judged on; another one refuses it.
        version: Revision,
        /// How many fell silent.
        silent: u32,
        /// Of how many.
        fleet: u32,
        /// The first revision at which one of them stopped being ready; what is in the future stands for
        /// this entry's.
        since: Revision,
        /// Why, for a person to read.
        reason: String,
    },
    /// Few enough have been silent for long enough.
    CloseBreaker {
        /// The term of the leader that judges; an entry of another term refuses it.
        term: u64,
        /// The breaker's version this was judged on; another one refuses it.
        version: Revision,
    },
    /// An operator has it that those who are silent are gone: they are judged as usual.
    LiftBreaker {
        /// What must hold before.
        condition: Precondition,
    },
    /// All managers speak this cluster version: from here on what came with it is used. A manager that does not know
    /// it ends at this entry. An earlier version than the present one changes nothing.
    Finalize {
        /// The version.
        version: u16,
    },
    /// Changes how long runners may be silent. Leases that were given before stay good: see [`Liveness`].
    SetWindows {
        /// The windows from here on.
        windows: LivenessTimeouts,
        /// What must hold before.
        condition: Precondition,
    },
    /// All leases that were given under longer windows have ended.
    DropEarlierFence {
        /// The term of the leader that waited; an entry of another term refuses it.
        term: u64,
        /// The version of the windows that it waited for; another one refuses it.
        version: Revision,
    },
    /// A client asks for what is no command: a change of the managers themselves, or of an engine's networks. It changes
    /// nothing, and the audit tells of it.
    NoteRequest {
        /// The API's name of what it asks for.
        operation: SmolStr,
        /// What that is about.
        object: Option<SmolStr>,
    },
    /// From here on a manager is known by this public key. Each tells its own.
    PinManager {
        /// Which manager.
        id: ManagerId,
        /// Its key.
        key: KeyFingerprint,
    },
    /// Another CA is to take over.
    AskForCa {
        /// Why, for a person to read.
        reason: String,
    },
    /// A quorum of managers has the keys of this CA, or the cluster is founded with it: from here on it signs.
    TrustCa {
        /// SHA-256 of its certificate.
        fingerprint: [u8; 32],
        /// The version of the [`Authority`] that it was made for; another one refuses it.
        version: Revision,
    },
    /// The first CAs, whose certificates no runner needs any more, count no more.
    DropEndedCas {
        /// The version of the [`Authority`] that this was found at; another one refuses it.
        version: Revision,
    },
    /// Replaces the gateway's policy.
    SetGatewayPolicy {
        /// The new policy.
        policy: Arc<GatewayPolicy>,
        /// The expected version of the current policy.
        condition: Precondition,
    },
    /// Changes some of the cluster's settings together.
    ChangeSettings {
        /// The change of each key.
        changes: BTreeMap<Name, SettingChange>,
        /// The expected version of the settings.
        condition: Precondition,
    },
    /// Stores the value of a system secret under the latest key.
    ResealSystemSecret {
        /// The secret's name.
        name: Name,
        /// The version that was sealed again; the command is rejected if there is a later one.
        version: Revision,
        /// Its value.
        sealed: Sealed,
    },
    /// Records the progress of the leader's orders of certificates for the gateway.
    Acme {
        /// The leader's term; the command is rejected in any other.
        term: u64,
        /// The progress to record.
        step: Box<AcmeStep>,
    },
    /// Has the leader order a host's certificate now.
    RenewCertificate(HostName),
    /// Requests a scheduled backup, or records its plan or its result.
    Backup(BackupCommand),
    /// Does nothing. Only the next version knows it, and writes it once the cluster is finalized at that.
    #[cfg(feature = "planted")]
    Newer(crate::next::Newer),
}

/// A change of the record of scheduled backups.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BackupCommand {
    /// Asks the leader for a backup to every destination.
    Request,
    /// Publishes the settings that the leader follows.
    Plan(BackupPlan),
    /// Records the progress or the result of an attempt.
    Report {
        /// The kind of its destination.
        kind: BackupKind,
        /// The location of its destination. The report is ignored if that has changed.
        location: String,
        /// The progress or result of the backup.
        report: BackupReport,
    },
}
