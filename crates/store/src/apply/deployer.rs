//! Deploy tokens: made, used, ended.

use model::{
    access::{
        deployer::{DeployToken, DeployTokenSpec, MAX_DEPLOY_TOKENS, TokenDigest},
        identity::Identity,
    },
    command::{Answer, Rejection},
    id::DeployTokenId,
    message,
    time::ClusterTime,
};

use crate::{requests::Outcome, resolve::missing, write::Writer};

impl Writer<'_> {
    pub(super) fn create_deploy_token(
        &mut self,
        id: DeployTokenId,
        spec: &DeployTokenSpec,
        digest: TokenDigest,
        expires: ClusterTime,
    ) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let tokens = &mut cluster.deploy_tokens;
        if tokens.iter().any(|token| token.spec.name == spec.name || token.id == id) {
            return Err(Rejection::Exists { kind: "deploy token".into(), name: spec.name.clone() });
        }
        if expires <= self.at {
            return Err(Rejection::Invalid(message!(DeployTokenUseless)));
        }
        let oldest = tokens.iter().filter(|token| token.expires <= self.at).min_by_key(|token| token.expires);
        if tokens.len() >= MAX_DEPLOY_TOKENS {
            // One that has ended is kept for people to see why their pipeline fails, not for its own sake.
            let oldest = oldest.map(|token| token.id).ok_or_else(|| {
                let message = message!(TooManyDeployTokens { max: MAX_DEPLOY_TOKENS });
                Rejection::Conflict(message)
            })?;
            tokens.retain(|token| token.id != oldest);
        }
        let (by, created) = (self.actor.clone(), self.at);
        tokens.insert(DeployToken {
            id,
            spec: spec.clone(),
            digest,
            by,
            created,
            expires,
            used: None,
            job: None,
        });

        self.put_cluster(cluster);
        Ok(Answer::DeployToken { id, expires })
    }

    pub(super) fn remove_deploy_token(&mut self, name: &str) -> Outcome {
        let mut cluster = self.next_cluster()?;
        if !cluster.deploy_tokens.remove(name) {
            return Err(missing("deploy token", name));
        }
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    /// A change of a deploy token's bearer was applied.
    pub(super) fn note_use(&mut self) {
        let Identity::Deployer { id, .. } = self.actor else { return };
        let Ok(mut cluster) = self.next_cluster() else { return };
        if let Some(token) = cluster.deploy_tokens.find_mut(|token| token.id == *id) {
            token.used = Some(self.at);
            self.put_cluster(cluster);
        }
    }
}
