//! Permission checks of whole requests, with the rules of etcd.
//!
//! | request | permission |
//! |---|---|
//! | range, compare | to read the keys |
//! | put, deletion | to write the keys, and to read them for `prev_kv` |
//! | put with a lease, revocation or renewal of a lease | to write all keys of that lease |
//! | keys of a lease | to read them |
//! | transaction | all of the above, for both branches |
//! | lease grant, list of alarms | any user |
//! | everything else | the role `root` |

use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use crate::proto::kontiki::command::Action;
use crate::store::error::AuthError;
use crate::store::model::auth::{Access, Caller};
use crate::store::state::State;

impl State {
    /// Checks that the caller may perform an action.
    pub fn authorize(&self, caller: &Caller, action: &Action) -> Result<(), AuthError> {
        let access = self.mark.auth.access(caller)?;
        if matches!(access, Access::All) {
            return Ok(());
        }
        match action {
            Action::Put(put) => self.check_put_access(access, put),
            Action::DeleteRange(delete) => check_delete(access, delete),
            Action::Txn(txn) => self.check_txn_access(access, txn),
            Action::LeaseRevoke(revoke) => self.check_lease_write(access, revoke.id),
            Action::LeaseGrant(_) => Ok(()),
            Action::Alarm(alarm) if alarm.action() == AlarmAction::Get => Ok(()),
            Action::Alarm(_)
            | Action::Compact(_)
            | Action::LeaseCheckpoint(_)
            | Action::Auth(_)
            | Action::SetMember(_)
            | Action::HashCheck(_)
            | Action::HashReport(_) => access.check_admin(),
        }
    }

    /// Checks a transaction, including the branch that will not be performed. Otherwise, the result
    /// would reveal which one was selected.
    pub fn check_txn_access(&self, access: Access<'_>, txn: &TxnRequest) -> Result<(), AuthError> {
        for compare in &txn.compare {
            access.check_read(&compare.key, &compare.range_end)?;
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match &operation.request {
                Some(Request::RequestRange(range)) => {
                    access.check_read(&range.key, &range.range_end)?;
                }
                Some(Request::RequestPut(put)) => self.check_put_access(access, put)?,
                Some(Request::RequestDeleteRange(delete)) => check_delete(access, delete)?,
                Some(Request::RequestTxn(nested)) => self.check_txn_access(access, nested)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Checks that the caller may write all keys of a lease, because its end deletes them.
    pub fn check_lease_write(&self, access: Access<'_>, lease: i64) -> Result<(), AuthError> {
        access.check_write_all(|from| self.attached.first_from(lease, from))
    }

    /// Checks that the caller may read all keys of a lease.
    pub fn check_lease_read(&self, access: Access<'_>, lease: i64) -> Result<(), AuthError> {
        access.check_read_all(|from| self.attached.first_from(lease, from))
    }

    fn check_put_access(&self, access: Access<'_>, put: &PutRequest) -> Result<(), AuthError> {
        access.check_write(&put.key, &[])?;
        // Otherwise, the caller could prolong the life of the other keys.
        self.check_lease_write(access, put.lease)?;
        if put.prev_kv { access.check_read(&put.key, &[]) } else { Ok(()) }
    }
}

fn check_delete(access: Access<'_>, delete: &DeleteRangeRequest) -> Result<(), AuthError> {
    let DeleteRangeRequest { key, range_end, prev_kv } = delete;
    access.check_write(key, range_end)?;
    if *prev_kv { access.check_read(key, range_end) } else { Ok(()) }
}
