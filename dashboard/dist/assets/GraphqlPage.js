import{t as e}from"./dist.js";import{$ as t,H as n,S,V as v,X as a,b,d,h,it as u,l,nt as s,p,tt as f,w,x,y,z as _}from"./index.js";import{i,t as g}from"./Editor.js";var o={name:`square`,size:24,node:[[`rect`,{width:`18`,height:`18`,x:`3`,y:`3`,rx:`2`,key:`afitv7`}]]};o.node;var c=n(o),r=u(s(),1),C={"Cluster status":`{
  clusterStatus {
    nodes { id role healthy }
    leader
  }
}`,"Pipelines and stages":`{
  pipelines {
    id
    source
    stages { id endpoint }
    sink
  }
}`,"Watch rates":`subscription {
  watchOverview {
    items { name phase rowsInPerSecond deadLetters }
  }
}`,"Create a pipeline":`# The source, the steps and the sink are names of stored objects.
mutation {
  createPipeline(input: {
    name: "my-pipeline"
    source: "kafka-events"
    steps: ["filter", "enrich"]
    sink: "s3-archive"
  }) {
    success
    pipelineId
  }
}`},m={comment:/^#.*/,string:/^"(?:[^"\\]|\\.)*"?/,keyword:/^(?:query|mutation|subscription|fragment|on|true|false|null)\b/,number:/^-?\d[\d.]*/,propertyName:/^\w+(?=:)/,variableName:/^\$?\w+/},T=i.define({token(e){let t=Object.entries(m).find(([,t])=>e.match(t));return t||e.next(),t?.[0]??`punctuation`}});async function*E(e,t,n){let S=await a(new Request(`graphql`,{method:`POST`,headers:{"Content-Type":`application/json`,Accept:`text/event-stream, application/json`},body:JSON.stringify({query:e,variables:t}),signal:n}));if(!S.headers.get(`Content-Type`)?.includes(`text/event-stream`))yield await S.json();else for await(let e of h(S))e.name===`next`&&(yield e.data)}var D=`{
  __schema {
    types {
      name description
      fields { name description type { ...Ref } args { name description type { ...Ref } } }
      inputFields { name description type { ...Ref } }
      enumValues { name description }
    }
  }
}
fragment Ref on __Type {
  kind name ofType { kind name ofType { kind name ofType { kind name ofType { kind name ofType { kind name } } } } }
}`,O=[`Subscription`,`Mutation`,`Query`];async function k(e){let{data:t,errors:n}=(await E(D,{},e).next()).value;if(!t)throw Error(`The schema cannot be read: ${n?.[0]?.message}`);return t.__schema.types.filter(e=>!e.name.startsWith(`__`)).sort((e,t)=>O.indexOf(t.name)-O.indexOf(e.name)||e.name.localeCompare(t.name))}var A=f();function j(){let[e,n]=r.useState(`Query`),S=t({queryKey:[`graphql-schema`],queryFn:({signal:e})=>k(e),staleTime:1/0}),v=S.data?.find(t=>t.name===e),a=v?.fields??v?.inputFields??v?.enumValues;function h(e){return e?.kind===`NON_NULL`?A.jsxs(A.Fragment,{children:[h(e.ofType),`!`]}):e?.kind===`LIST`?A.jsxs(A.Fragment,{children:[`[`,h(e.ofType),`]`]}):e&&A.jsx(`button`,{className:`link`,onClick:()=>n(e.name),children:e.name})}let u=[{title:`Field`,cell:e=>A.jsxs(`div`,{className:`mono`,children:[A.jsx(`strong`,{children:e.name}),` `,h(e.type),e.args?.map(e=>A.jsxs(`div`,{className:`muted`,children:[` `,e.name,`: `,h(e.type)]},e.name))]})},{title:`Description`,className:`wrap muted`,cell:e=>A.jsx(w,{text:e.description?.replaceAll(`
`,` `)??``})}],s=A.jsx(`select`,{"aria-label":`Type`,value:e,onChange:e=>n(e.target.value),children:S.data?.map(e=>A.jsx(`option`,{children:e.name},e.name))});return A.jsx(d,{title:`Schema`,actions:s,footer:v?.description,children:A.jsx(b,{query:S,children:()=>a?A.jsx(l,{label:`Fields`,columns:u,rows:a},e):A.jsx(`p`,{className:`muted padded`,children:`This type has no fields.`})})})}function M(e){try{return JSON.parse(e.trim()||`{}`)}catch(e){throw Error(`The variables are not valid JSON: ${e.message}`)}}var N=e();function P(){let[e,t]=r.useState(C[`Cluster status`]),[n,a]=r.useState(`{}`),{running:b,results:h,latest:u,error:l,run:s,stop:f}=function(){let[e,t]=r.useState({running:!1,results:0}),n=r.useRef(null);r.useEffect(()=>()=>n.current?.abort(),[]);function S(e){n.current?.abort(),t(t=>({...t,running:!1,error:e}))}return{...e,run:async function(e,v){n.current?.abort(),n.current=new AbortController;let{signal:a}=n.current;t({running:!0,results:0});try{for await(let n of E(e,M(v),a))t(e=>({...e,results:e.results+1,latest:JSON.stringify(n,null,2)}));a.aborted||S()}catch(e){a.aborted||S(e)}},stop:S}}(),w=()=>void s(e,n),i=A.jsxs(A.Fragment,{children:[A.jsxs(`select`,{"aria-label":`Examples`,value:Object.values(C).includes(e)?e:``,onChange:e=>t(e.target.value),children:[A.jsx(`option`,{value:``,disabled:!0,children:`Examples…`}),Object.entries(C).map(([e,t])=>A.jsx(`option`,{value:t,children:e},e))]}),b?A.jsxs(`button`,{className:`button`,onClick:()=>f(),children:[A.jsx(c,{}),` Stop`]}):A.jsxs(`button`,{className:`button primary`,title:`Ctrl+Enter`,onClick:w,children:[A.jsx(_,{}),` Run`]})]});return A.jsxs(A.Fragment,{children:[A.jsx(p,{title:`GraphQL`}),A.jsx(`p`,{className:`muted`,children:`Operations run with your role, and mutations change real pipelines.`}),A.jsxs(`div`,{className:`split`,children:[A.jsxs(`div`,{className:`stack`,children:[A.jsx(d,{title:`Operation`,actions:i,children:A.jsx(g,{label:`Operation`,language:T,value:e,onChange:t,onSubmit:w})}),A.jsx(d,{title:`Variables`,children:A.jsx(g,{label:`Variables`,language:N,value:n,onChange:a,onSubmit:w})}),A.jsx(j,{})]}),A.jsxs(d,{title:`Result`,actions:h>1&&A.jsxs(`span`,{className:`badge`,children:[h,` events`,!b&&`, ended`]}),children:[A.jsx(S,{error:l}),u&&A.jsx(g,{label:`Result`,language:N,value:u,readOnly:!0}),!u&&b&&A.jsx(x,{}),!u&&!b&&!l&&A.jsx(y,{title:`No result yet`,Icon:v,children:`Choose Run, or press Ctrl+Enter in the editor.`})]})]})]})}export{P as default};