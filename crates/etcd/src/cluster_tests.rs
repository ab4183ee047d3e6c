//! Tests of the `Cluster` service on an in-memory cluster with the voters r1 to r3 and the learner r4.

use quorate_api::etcdserverpb::cluster_server::Cluster as _;
use quorate_replica::MemberError;
use tonic::Code;

use super::*;
use crate::testing::{TestReplica, error_of, failure, header, membership};

fn service() -> Cluster<TestReplica> {
    Cluster {
        replica: TestReplica::new(),
        guard: AuthGuard::new(),
        scheme: Scheme::Http,
        list_access: MemberListAccess::new(false),
    }
}

fn members(voters: &[u64], learners: &[u64]) -> Vec<Member> {
    member::to_proto(&membership(voters, learners), Scheme::Http)
}

async fn list(service: &Cluster<TestReplica>, linearizable: bool) -> RpcResult<MemberListResponse> {
    let request = MemberListRequest { linearizable };
    service.member_list(Request::new(request)).await
}

async fn add(
    service: &Cluster<TestReplica>,
    urls: &[&str],
    is_learner: bool,
) -> RpcResult<MemberAddResponse> {
    let request = MemberAddRequest {
        peer_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
        is_learner,
    };
    service.member_add(Request::new(request)).await
}

async fn remove(service: &Cluster<TestReplica>, id: u64) -> RpcResult<MemberRemoveResponse> {
    service
        .member_remove(Request::new(MemberRemoveRequest { id }))
        .await
}

async fn promote(service: &Cluster<TestReplica>, id: u64) -> RpcResult<MemberPromoteResponse> {
    let request = MemberPromoteRequest { id };
    service.member_promote(Request::new(request)).await
}

async fn update(service: &Cluster<TestReplica>, id: u64, urls: &[&str]) -> RpcResult<MemberUpdateResponse> {
    let request = MemberUpdateRequest {
        id,
        peer_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
    };
    service.member_update(Request::new(request)).await
}

#[tokio::test]
async fn members_are_listed_promoted_and_removed() {
    let service = service();
    for linearizable in [true, false] {
        let listed = list(&service, linearizable).await.unwrap().into_inner();
        let want = MemberListResponse {
            header: header(0),
            members: members(&[1, 2, 3], &[4]),
        };
        assert_eq!(listed, want, "{linearizable}");
    }
    let promoted = promote(&service, 4).await.unwrap().into_inner();
    let want = MemberPromoteResponse {
        header: header(0),
        members: members(&[1, 2, 3, 4], &[]),
    };
    assert_eq!(promoted, want);
    let removed = remove(&service, 1).await.unwrap().into_inner();
    let want = MemberRemoveResponse {
        header: header(0),
        members: members(&[2, 3, 4], &[]),
    };
    assert_eq!(removed, want);
    let listed = list(&service, true).await.unwrap().into_inner();
    assert_eq!(listed.members, members(&[2, 3, 4], &[]));
}

#[tokio::test]
async fn adding_a_joined_learner_is_a_no_op_or_promotes_it() {
    let service = service();
    let confirmed = add(&service, &["http://r4:2380"], true).await.unwrap();
    let want = MemberAddResponse {
        header: header(0),
        member: Some(members(&[], &[4]).remove(0)),
        members: members(&[1, 2, 3], &[4]),
    };
    assert_eq!(confirmed.into_inner(), want);
    let added = add(&service, &["https://r4:2380"], false).await.unwrap();
    let want = MemberAddResponse {
        header: header(0),
        member: Some(members(&[4], &[]).remove(0)),
        members: members(&[1, 2, 3, 4], &[]),
    };
    assert_eq!(added.into_inner(), want);
    let again = error_of(add(&service, &["http://r4:2380"], false).await);
    assert_eq!(
        again,
        failure(Code::FailedPrecondition, "etcdserver: Peer URLs already exists")
    );
}

#[tokio::test]
async fn a_member_is_listed_as_unstarted_until_it_joins() {
    for (is_learner, promote_error_suffix) in [(true, "in sync with leader"), (false, "a learner member")] {
        let service = service();
        let added = add(&service, &["http://new:2380"], is_learner)
            .await
            .unwrap()
            .into_inner();
        let unstarted = Member {
            id: 6,
            peer_ur_ls: vec!["http://new:2380".to_owned()],
            is_learner,
            ..Member::default()
        };
        assert_eq!(added.member.as_ref(), Some(&unstarted));
        assert_eq!(
            added.members,
            [members(&[1, 2, 3], &[4]), vec![unstarted]].concat()
        );
        assert_eq!(
            list(&service, true).await.unwrap().into_inner().members,
            added.members
        );

        let taken = failure(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
        assert_eq!(error_of(add(&service, &["http://new:2380"], true).await), taken);
        assert_eq!(error_of(update(&service, 4, &["http://new:2380"]).await), taken);
        assert_eq!(error_of(update(&service, 6, &["http://r1:2380"]).await), taken);
        assert!(
            error_of(promote(&service, 6).await)
                .1
                .ends_with(promote_error_suffix)
        );
        let moved = update(&service, 6, &["http://other:2380"]).await.unwrap();
        assert_eq!(moved.into_inner().members[4].peer_ur_ls, ["http://other:2380"]);
        let removed = remove(&service, 6).await.unwrap();
        assert_eq!(removed.into_inner().members, members(&[1, 2, 3], &[4]));
    }
}

#[tokio::test]
async fn invalid_member_requests_get_etcds_errors() {
    let service = service();
    let bad_urls = || failure(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
    for urls in [&[][..], &["r4:2380"], &["http://r4:2380/x"]] {
        assert_eq!(error_of(add(&service, urls, true).await), bad_urls(), "{urls:?}");
        assert_eq!(error_of(update(&service, 4, urls).await), bad_urls(), "{urls:?}");
    }
    let many = vec!["http://r4:2380/"; 100_000];
    assert_eq!(error_of(add(&service, &many, true).await), bad_urls());
    let two_urls = add(&service, &["http://new:2380", "http://other:2380"], true).await;
    assert_eq!(error_of(two_urls).0, Code::Unimplemented);

    let not_found = || failure(Code::NotFound, "etcdserver: member not found");
    for id in [0, 5, u64::MAX] {
        assert_eq!(error_of(remove(&service, id).await), not_found(), "{id}");
        assert_eq!(error_of(promote(&service, id).await), not_found(), "{id}");
        assert_eq!(error_of(update(&service, id, &[]).await), not_found(), "{id}");
    }
    let not_a_learner = failure(
        Code::FailedPrecondition,
        "etcdserver: can only promote a learner member",
    );
    assert_eq!(error_of(promote(&service, 1).await), not_a_learner);

    let updated = update(&service, 4, &["http://r4:2380"])
        .await
        .expect("an unchanged URL is accepted");
    assert_eq!(updated.into_inner().members, members(&[1, 2, 3], &[4]));
    let taken = failure(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
    assert_eq!(error_of(update(&service, 4, &["http://r1:2380"]).await), taken);
    let (code, text) = error_of(update(&service, 4, &["http://new:2380", "http://other:2380"]).await);
    assert_eq!(code, Code::Unimplemented);
    assert!(text.contains("one peer URL"), "{text}");
    let listed = list(&service, true).await.unwrap().into_inner();
    assert_eq!(listed.members, members(&[1, 2, 3], &[4]), "nothing changed");

    let moved = update(&service, 4, &["http://new:2380"]).await.unwrap();
    assert_eq!(moved.into_inner().members[3].peer_ur_ls, ["http://new:2380"]);
}

#[tokio::test]
async fn the_leaders_rejections_get_etcds_errors() {
    let cases = [
        (
            MemberError::Behind {
                node: NodeId(4),
                why: "it is not connected".to_owned(),
            },
            failure(
                Code::FailedPrecondition,
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
        ),
        (
            MemberError::LastVoter,
            failure(
                Code::FailedPrecondition,
                "etcdserver: re-configuration failed due to not enough started members",
            ),
        ),
        (
            MemberError::OutcomeUnknown,
            failure(Code::Unavailable, "etcdserver: request timed out"),
        ),
    ];
    for (rejection, want) in cases {
        let service = service();
        service.replica.reject_changes_with(rejection);
        assert_eq!(error_of(promote(&service, 4).await), want);
        assert_eq!(error_of(remove(&service, 4).await), want);
        assert_eq!(error_of(add(&service, &["http://r4:2380"], false).await), want);
    }
}

#[tokio::test]
async fn without_a_leader_only_a_serializable_member_list_is_served() {
    let service = service();
    service.replica.fail_without_leader();
    let no_leader = failure(Code::Unavailable, "etcdserver: no leader");
    assert_eq!(error_of(list(&service, true).await), no_leader);
    assert_eq!(error_of(remove(&service, 4).await), no_leader);
    assert_eq!(error_of(promote(&service, 4).await), no_leader);
    assert_eq!(
        error_of(add(&service, &["http://r4:2380"], true).await),
        no_leader
    );
    assert_eq!(
        error_of(update(&service, 4, &["http://r4:2380"]).await),
        no_leader
    );
    let listed = list(&service, false).await.unwrap().into_inner();
    assert_eq!(listed.members.len(), 4);
}
