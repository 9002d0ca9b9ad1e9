import{t as e}from"./dist.js";import{$ as t,A as n,E,F as v,M,N,Q as s,S,X as l,at as u,b,ct as f,dt as p,j,pt as h,ut as g,w}from"./index.js";import{i,t as y}from"./Editor.js";var d={name:`square`,size:24,node:[[`rect`,{width:`18`,height:`18`,x:`3`,y:`3`,rx:`2`,key:`afitv7`}]]};d.node;var x=t(d),c=h(p(),1),C={"Cluster status":`{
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
}`},_={comment:/^#.*/,string:/^"(?:[^"\\]|\\.)*"?/,keyword:/^(?:query|mutation|subscription|fragment|on|true|false|null)\b/,number:/^-?\d[\d.]*/,propertyName:/^\w+(?=:)/,variableName:/^\$?\w+/},T=i.define({token(e){let t=Object.entries(_).find(([,t])=>e.match(t));return t||e.next(),t?.[0]??`punctuation`}});async function*r(e,t,n){let v=await u(new Request(`graphql`,{method:`POST`,headers:{"Content-Type":`application/json`,Accept:`text/event-stream, application/json`},body:JSON.stringify({query:e,variables:t}),signal:n}));if(!v.headers.get(`Content-Type`)?.includes(`text/event-stream`))yield await v.json();else for await(let e of E(v))e.name===`next`&&(yield e.data)}var D=`{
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
}`,O=[`Subscription`,`Mutation`,`Query`];async function k(e){let{data:t,errors:n}=(await r(D,{},e).next()).value;if(!t)throw Error(`The schema cannot be read: ${n?.[0]?.message}`);return t.__schema.types.filter(e=>!e.name.startsWith(`__`)).sort((e,t)=>O.indexOf(t.name)-O.indexOf(e.name)||e.name.localeCompare(t.name))}var A=g();function m(){let[e,t]=c.useState(`Query`),n=f({queryKey:[`graphql-schema`],queryFn:({signal:e})=>k(e),staleTime:1/0}),E=n.data?.find(t=>t.name===e),M=E?.fields??E?.inputFields??E?.enumValues;function N(e){return e?.kind===`NON_NULL`?A.jsxs(A.Fragment,{children:[N(e.ofType),`!`]}):e?.kind===`LIST`?A.jsxs(A.Fragment,{children:[`[`,N(e.ofType),`]`]}):e&&A.jsx(`button`,{className:`link`,onClick:()=>t(e.name),children:e.name})}let s=[{title:`Field`,cell:e=>A.jsxs(`div`,{className:`mono`,children:[A.jsx(`strong`,{children:e.name}),` `,N(e.type),e.args?.map(e=>A.jsxs(`div`,{className:`muted`,children:[` `,e.name,`: `,N(e.type)]},e.name))]})},{title:`Description`,className:`wrap muted`,cell:e=>A.jsx(v,{text:e.description?.replaceAll(`
`,` `)??``})}],l=A.jsx(`select`,{"aria-label":`Type`,value:e,onChange:e=>t(e.target.value),children:n.data?.map(e=>A.jsx(`option`,{children:e.name},e.name))});return A.jsx(S,{title:`Schema`,actions:l,footer:E?.description,children:A.jsx(j,{query:n,children:()=>M?A.jsx(b,{label:`Fields`,columns:s,rows:M},e):A.jsx(`p`,{className:`muted padded`,children:`This type has no fields.`})})})}function a(e){try{return JSON.parse(e.trim()||`{}`)}catch(e){throw Error(`The variables are not valid JSON: ${e.message}`,{cause:e})}}var o=e();function P(){let[e,t]=c.useState(C[`Cluster status`]),[E,v]=c.useState(`{}`),{running:u,results:b,latest:f,error:p,run:j,stop:h}=function(){let[e,t]=c.useState({running:!1,results:0}),n=c.useRef(null);c.useEffect(()=>()=>n.current?.abort(),[]);function E(e){n.current?.abort(),t(t=>({...t,running:!1,error:e}))}return{...e,run:async function(e,v){n.current?.abort(),n.current=new AbortController;let{signal:M}=n.current;t({running:!0,results:0});try{for await(let n of r(e,a(v),M))t(e=>({...e,results:e.results+1,latest:JSON.stringify(n,null,2)}));M.aborted||E()}catch(e){M.aborted||E(e)}},stop:E}}(),g=()=>void j(e,E),i=A.jsxs(A.Fragment,{children:[A.jsxs(`select`,{"aria-label":`Examples`,value:Object.values(C).includes(e)?e:``,onChange:e=>t(e.target.value),children:[A.jsx(`option`,{value:``,disabled:!0,children:`Examples…`}),Object.entries(C).map(([e,t])=>A.jsx(`option`,{value:t,children:e},e))]}),u?A.jsxs(`button`,{className:`button`,onClick:()=>h(),children:[A.jsx(x,{}),` Stop`]}):A.jsxs(`button`,{className:`button primary`,title:`Ctrl+Enter`,onClick:g,children:[A.jsx(l,{}),` Run`]})]});return A.jsxs(A.Fragment,{children:[A.jsx(w,{title:`GraphQL`}),A.jsx(`p`,{className:`muted`,children:`Operations run with your role, and mutations change real pipelines.`}),A.jsxs(`div`,{className:`split`,children:[A.jsxs(`div`,{className:`stack`,children:[A.jsx(S,{title:`Operation`,actions:i,children:A.jsx(y,{label:`Operation`,language:T,value:e,onChange:t,onSubmit:g})}),A.jsx(S,{title:`Variables`,children:A.jsx(y,{label:`Variables`,language:o,value:E,onChange:v,onSubmit:g})}),A.jsx(m,{})]}),A.jsxs(S,{title:`Result`,actions:b>1&&A.jsxs(`span`,{className:`badge`,children:[b,` events`,!u&&`, ended`]}),children:[A.jsx(N,{error:p}),f&&A.jsx(y,{label:`Result`,language:o,value:f,readOnly:!0}),!f&&u&&A.jsx(M,{}),!f&&!u&&!p&&A.jsx(n,{title:`No result yet`,Icon:s,children:`Choose Run, or press Ctrl+Enter in the editor.`})]})]})]})}export{P as default};