//! Tests which roles may split groups and manage backup schedules. Unlike the matrix, it does not derive that from the table.

use covey_client::{Client, v1};
use tonic::Code;

use crate::access::fixture::{client, start_secured, valid_token};

/// The calls that pass authorization. The requests are invalid or name nothing, so they change nothing.
async fn allowed_calls(client: &Client) -> Vec<&'static str> {
    let mut cluster = client.cluster();
    let name = || "missing".to_owned();
    let mut allowed = Vec::new();
    let mut record = |call: &'static str, error: Option<tonic::Status>| {
        let code = error.map(|status| status.code());
        if !matches!(code, Some(Code::PermissionDenied | Code::Unauthenticated)) {
            allowed.push(call);
        }
    };
    let request = v1::ListBackupSchedulesRequest {};
    record("list", cluster.list_backup_schedules(request).await.err());
    let request = v1::SplitGroupRequest { group: 99 };
    record("split group", cluster.split_group(request).await.err());
    let request = v1::SplitNamespaceRequest {
        name: name(),
        groups: 2,
    };
    record("split namespace", cluster.split_namespace(request).await.err());
    let request = v1::SetAutoSplitRequest {
        name: name(),
        auto_split: None,
    };
    record("auto-split", cluster.set_auto_split(request).await.err());
    let request = v1::RemoveBackupScheduleRequest { name: name() };
    record("remove", cluster.remove_backup_schedule(request).await.err());
    let request = v1::PutBackupScheduleRequest { schedule: None };
    record("put", cluster.put_backup_schedule(request).await.err());
    let request = v1::RunBackupScheduleRequest { name: name() };
    record("run", cluster.run_backup_schedule(request).await.err());
    allowed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_split_groups_and_only_admins_manage_backups() {
    let (nodes, admin) = start_secured(1).await;
    let calls = [
        "list",
        "split group",
        "split namespace",
        "auto-split",
        "remove",
        "put",
        "run",
    ];
    assert_eq!(allowed_calls(&admin).await, calls);
    // A backup copies all data, which an operator may not read.
    for (role, count) in [("operator", 4), ("engineer", 1)] {
        let token = valid_token(&admin, role, role).await;
        let caller = client(&nodes, 0, &token);
        assert_eq!(allowed_calls(&caller).await, calls[..count], "{role}");
        // Other roles have the first missing permission, but not all of them.
        let request = v1::PutBackupScheduleRequest { schedule: None };
        let denial = caller.cluster().put_backup_schedule(request).await.unwrap_err();
        assert!(denial.message().ends_with("these would: `admin`"), "{denial}");
    }
    assert!(allowed_calls(&client(&nodes, 0, "")).await.is_empty());
}
