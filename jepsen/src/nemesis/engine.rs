//! Engines that are not what they were: another one answers at the address, or the same one with other containers.
//!
//! The containers live on all the while, and so do the sessions of their runners: nothing may be concluded about them.
//! Half of the time the leader is killed meanwhile, and the next one meets the engine as it is then.

use anyhow::Result;
use async_trait::async_trait;
use quorate_model::EngineState;
use serde_json::json;

use super::kill::stay;
use super::{Effect, Fault, NemesisContext, Tools};
use crate::cluster::{Engine, Guise};

/// Which engine takes the place of the first one.
pub struct EngineFault(pub Guise);

/// Managers must see that it is another engine, and say so for as long as it is there.
async fn replace(ctx: &NemesisContext, engine: &Engine) -> Result<Effect> {
    let id = engine.answer_as(Guise::Stranger).await?;
    let noticed = engine.shows(|view| view.reason.contains(&id)).await?;
    let meanwhile = stay(ctx).await?;
    let fooled = engine.view().await?.state == EngineState::Connected;
    Ok(Effect {
        in_effect: noticed && meanwhile.in_effect,
        evidence: json!({"engine": id, "noticed": noticed, "meanwhile": meanwhile.evidence}),
        violation: fooled.then(|| format!("managers took the engine {id} for the one that was there before")),
        ..meanwhile
    })
}

/// It is the same engine by its id, and has nothing but a namesake of one of its containers.
async fn empty(ctx: &NemesisContext, engine: &Engine) -> Result<Effect> {
    engine.answer_as(Guise::Emptied).await?;
    let namesake = engine.run_namesake().await?;
    let noticed = engine.is_known(&namesake).await?;
    let meanwhile = stay(ctx).await?;
    engine.remove_namesake(&namesake).await?;
    Ok(Effect {
        in_effect: noticed && meanwhile.in_effect,
        evidence: json!({"namesake": namesake, "noticed": noticed, "meanwhile": meanwhile.evidence}),
        ..meanwhile
    })
}

#[async_trait]
impl Fault for EngineFault {
    fn name(&self) -> &'static str {
        match self.0 {
            Guise::Emptied => "engine-others",
            _ => "engine-replace",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            Guise::Emptied => "an engine comes back with other containers; its own live on",
            _ => "another engine answers at the address of one whose containers live on",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            engines: true,
            ..Tools::default()
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let engine = ctx.engine()?;
        let containers = engine.containers().await?;
        let mut effect = match self.0 {
            Guise::Emptied => empty(ctx, engine).await?,
            _ => replace(ctx, engine).await?,
        };
        engine.put_in_order().await?;
        effect.in_effect &= containers == engine.containers().await?;
        if effect.violation.is_none() {
            effect.violation = engine.misjudged().await;
        }
        Ok(effect)
    }
}
